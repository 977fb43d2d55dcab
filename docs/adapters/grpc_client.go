// An adapter: calls a gRPC service. Replace the package, the service, its methods and their fields with yours.
// Run Tribunal within your Go module, which provides the imports.

//go:build ignore

package main

import (
	"context"
	"fmt"
	"strconv"
	"time"

	"google.golang.org/grpc"
	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/status"

	pb "example.org/kv/proto"
)

type client struct {
	pb.KVClient
	connection *grpc.ClientConn
	timeout    time.Duration
}

func (c client) Close() { c.connection.Close() }

func connect(node AdapterNode) (client, error) {
	timeout := time.Duration(node.TimeoutMS) * time.Millisecond
	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	// A write that is sent twice may take effect twice.
	connection, err := grpc.DialContext(ctx, node.Addr, grpc.WithDisableRetry(), grpc.WithNoProxy(),
		grpc.WithBlock(), grpc.WithTransportCredentials(insecure.NewCredentials()))
	return client{pb.NewKVClient(connection), connection, timeout}, err
}

// invoke returns the result. After any error but AdapterFailed, the outcome is unknown, even with the status Unavailable.
func invoke(c client, op AdapterOperation) (any, error) {
	ctx, cancel := context.WithTimeout(context.Background(), c.timeout)
	defer cancel()
	switch op.Name {
	case "read":
		reply, err := c.Get(ctx, &pb.GetRequest{Key: op.Key})
		if status.Code(err) == codes.NotFound {
			return nil, nil
		} else if err != nil {
			return nil, err
		}
		// If a field says that the key is absent, return nil. An empty value may also come with an error.
		value, err := strconv.ParseInt(string(reply.Value), 10, 64)
		if err != nil {
			return nil, AdapterFailed("bad-answer") // It may hide a lost value, so the run cannot pass.
		}
		return value, nil
	case "write":
		reply, err := c.Put(ctx, &pb.PutRequest{Key: op.Key, Value: string(op.Value)})
		// Remove this check only if the server reports every failure as a status.
		if err == nil && !reply.Success {
			err = fmt.Errorf("unexpected reply %v", reply)
		}
		return nil, err
	}
	return nil, AdapterFailed("not-supported")
}

func main() { ServeAdapter(invoke, connect) }
