// An adapter: talks to the server of docs/tutorial.
// Run it together with the helper: go run client.go tribunal.go

//go:build ignore

package main

import (
	"errors"
	"io"
	"net/http"
	"strconv"
	"strings"
	"time"
)

var methods = map[string]string{"read": "GET", "write": "PUT", "cas": "POST"}

type client struct {
	*http.Client
	addr string
}

func (c client) Close() { c.CloseIdleConnections() }

func connect(node AdapterNode) (client, error) {
	timeout := time.Duration(node.TimeoutMS) * time.Millisecond
	return client{&http.Client{Transport: &http.Transport{}, Timeout: timeout}, node.Addr}, nil
}

// invoke returns the result. After any error but AdapterFailed, the outcome is unknown.
func invoke(c client, op AdapterOperation) (any, error) {
	method, known := methods[op.Name]
	if !known {
		return nil, AdapterFailed("not-supported")
	}
	body := strings.Trim(strings.ReplaceAll(string(op.Value), ",", " "), "[]")
	call, err := http.NewRequest(method, "http://"+c.addr+"/"+op.Key, strings.NewReader(body))
	if err != nil {
		return nil, AdapterFailed(err.Error()) // Nothing was sent.
	}
	// Go may resend some methods by itself. Then an operation would happen twice.
	call.GetBody = nil
	reply, err := c.Do(call)
	if err != nil {
		return nil, err
	}
	defer reply.Body.Close()
	text, err := io.ReadAll(reply.Body)
	switch {
	case err != nil:
		return nil, err
	case op.Name == "read" && reply.StatusCode == 200:
		return strconv.ParseInt(strings.TrimSpace(string(text)), 10, 64)
	case op.Name == "read" && reply.StatusCode == 404, reply.StatusCode == 200:
		return nil, nil
	case reply.StatusCode == 409:
		return nil, AdapterFailed("precondition-failed")
	}
	return nil, errors.New(reply.Status)
}

func main() { ServeAdapter(invoke, connect) }
