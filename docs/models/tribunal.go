// Connects a model or rules (docs/how-to/models.md), or an adapter (docs/how-to/adapters.md), to Tribunal.
// Run it together with your file: go run model.go tribunal.go

//go:build ignore

package main

import (
	"bufio"
	adapterContext "context"
	"encoding/json"
	adapterErrors "errors"
	"fmt"
	adapterRand "math/rand"
	"os"
	"reflect"
	"runtime/debug"
	adapterSync "sync"
	adapterSyscall "syscall"
	adapterTime "time"
)

// Any matches any value in an expected result, such as a timestamp.
const Any = "<any>"

// OpaqueIDs promises that the model reads only ids that every result has, and only stores and
// compares them. Set it before Serve.
var OpaqueIDs bool

// Operation is the operation that the model is asked about.
type Operation struct {
	Name   string
	args   json.RawMessage
	result json.RawMessage
}

// needsResult makes Tribunal ask again, with a guessed result.
type needsResult struct{}

// Args decodes the arguments into the value that target points to.
func (op Operation) Args(target any) { decode(op.args, target) }

// HasResult is false if the call was refused, or if its outcome is unknown.
func (op Operation) HasResult() bool { return op.result != nil }

// Result decodes what the successful call returned. Tribunal guesses it if the call has no result.
func (op Operation) Result(target any) {
	if !op.HasResult() {
		panic(needsResult{})
	}
	decode(op.result, target)
}

// Outcomes lists what an operation may do. If there is a choice, append several.
type Outcomes []map[string]any

// Ok says that the operation succeeds with this result, and that state is the next state.
func Ok(state, result any) Outcomes {
	return Outcomes{{"type": "ok", "state": encode(state), "result": encode(result)}}
}

// Refuse says that the system must refuse the operation, which then changes nothing.
func Refuse(reason string) Outcomes { return RefuseWith(reason, Any) }

// RefuseWith is like Refuse, with the answer that the system must give.
func RefuseWith(reason string, result any) Outcomes {
	return Outcomes{{"type": "refuse", "reason": reason, "result": encode(result)}}
}

// Reject says that the operation's result is impossible in this state.
func Reject(reason string) Outcomes { return Outcomes{{"type": "reject", "reason": reason}} }

// Call is a call in the history that rules examine.
type Call struct {
	ID        int64
	Client    int64
	Node      string
	Name      string
	Args      map[string]any
	Outcome   string // "ok", "refused", "failed" (no effect), or "unknown" (may have had an effect)
	Result    any
	End       *int64   // the call completed before each call whose ID is greater than this
	StartTime float64  `json:"start_time"`
	EndTime   *float64 `json:"end_time"`
	Final     bool
}

// Violation names the calls that break a rule, by their IDs.
type Violation struct {
	Reason string  `json:"reason"`
	Calls  []int64 `json:"calls,omitempty"`
}

// Rule examines the whole history.
type Rule struct {
	Name  string
	Check func(history []Call) []Violation
}

type question struct {
	Type, Name          string
	State, Args, Result json.RawMessage
	History             []Call
}

// Serve answers Tribunal's questions until it has no more. Without a model, use ServeRules.
func Serve[State any](initial State, step func(State, Operation) Outcomes, rules ...Rule) {
	checkExported(reflect.TypeOf(&initial).Elem(), map[reflect.Type]bool{})
	serve(rules, func(q question) any {
		if q.Type == "initial" {
			if OpaqueIDs {
				return map[string]any{"state": initial, "opaque_ids": true}
			}
			return map[string]any{"state": initial}
		}
		var state State
		decode(q.State, &state)
		return map[string]any{"outcomes": step(state, Operation{q.Name, q.Args, q.Result})}
	})
}

// ServeRules is like Serve, for a program that has only rules.
func ServeRules(rules ...Rule) {
	serve(rules, func(question) any { panic("this program has only rules, and is not a model") })
}

func serve(rules []Rule, model func(question) any) {
	input, output := bufio.NewReader(os.Stdin), os.Stdout
	os.Stdout = os.Stderr // fmt.Println stays available for debugging
	for {
		line, err := input.ReadBytes('\n')
		if err != nil {
			return
		}
		fmt.Fprintf(output, "%s\n", answerModelQuestion(line, rules, model))
	}
}

func answerModelQuestion(line []byte, rules []Rule, model func(question) any) (text json.RawMessage) {
	defer func() {
		switch failure := recover().(type) {
		case nil:
		case needsResult:
			text = encode(map[string]any{"needs_result": true})
		default:
			text = encode(map[string]any{"error": fmt.Sprintf("panic: %v\n%s", failure, debug.Stack())})
		}
	}()
	var q question
	decode(line, &q)
	if q.Type != "rules" {
		return encode(model(q))
	}
	results := []any{}
	for _, rule := range rules {
		violations := append([]Violation{}, rule.Check(append([]Call{}, q.History...))...)
		results = append(results, map[string]any{"name": rule.Name, "violations": violations})
	}
	return encode(map[string]any{"rules": results})
}

func encode(value any) json.RawMessage {
	text, err := json.Marshal(value)
	if err != nil {
		panic(err)
	}
	return text
}

func decode(text json.RawMessage, target any) {
	if err := json.Unmarshal(text, target); err != nil {
		panic(err)
	}
}

// checkExported panics if JSON would silently drop a field of the state.
func checkExported(t reflect.Type, seen map[reflect.Type]bool) {
	if seen[t] || reflect.PointerTo(t).Implements(reflect.TypeOf((*json.Marshaler)(nil)).Elem()) {
		return
	}
	seen[t] = true
	switch t.Kind() {
	case reflect.Pointer, reflect.Slice, reflect.Array, reflect.Map:
		checkExported(t.Elem(), seen)
	case reflect.Struct:
		for i := 0; i < t.NumField(); i++ {
			field := t.Field(i)
			if !field.IsExported() && !field.Anonymous {
				panic(fmt.Sprintf("a state is stored as JSON, so the field %s of %s must be exported", field.Name, t))
			}
			checkExported(field.Type, seen)
		}
	}
}

// This file shares its package with your code, so all names for adapters, even those of imports,
// contain "adapter".

// AdapterNode is what an adapter connects to. A script of `embedded` gets only Node and DataDir.
type AdapterNode struct {
	Node, Addr, Host string
	Port             int
	Process          uint64
	TimeoutMS        int64  `json:"timeout_ms"`
	DataDir          string `json:"data_dir"`
}

// AdapterOperation is the operation that an adapter must perform.
type AdapterOperation struct {
	Name    string
	Key     string // an integer key is in decimal
	Value   json.RawMessage
	Process uint64 // the number of the client

	Context adapterContext.Context // ends when the call is cancelled
	Wait    adapterTime.Duration   // how long a request for a lock may block
	Shared  bool                   // whether it asks for a shared hold
	Local   map[string]any         // keeps a lock's handle, for example, between the calls of this process on this key
	Session map[string]string      // keeps its entries between the calls of this process, even at another node
}

// Args decodes Value, which holds the arguments, into the value that target points to.
func (op AdapterOperation) Args(target any) { decode(op.Value, target) }

type adapterAnswer map[string]any

func (a adapterAnswer) Error() string { return fmt.Sprint(map[string]any(a)) }

// AdapterFailed says that the operation certainly had no effect, and never will.
func AdapterFailed(code string) error { return &adapterAnswer{"type": "fail", "error": code} }

// AdapterRefused says that the application declined the operation, with this answer.
func AdapterRefused(value any) error { return &adapterAnswer{"type": "refused", "value": value} }

type adapterRequest struct {
	AdapterNode
	ID         uint64
	Type, F    string
	Key, Value json.RawMessage
	Supports   []string
	WaitMS     int64 `json:"wait_ms"`
	Shared     bool
	Cancel     *float64
	Session    map[string]string
	hasProcess bool
}

func (r adapterRequest) operation() AdapterOperation {
	op := AdapterOperation{Name: r.F, Value: r.Value, Process: r.Process, Shared: r.Shared, Session: r.Session}
	op.Context, op.Wait = adapterContext.Background(), adapterTime.Duration(r.WaitMS)*adapterTime.Millisecond
	if json.Unmarshal(r.Key, &op.Key) != nil {
		op.Key = string(r.Key)
	}
	if r.F == "custom" {
		op.Value = nil
		decode(r.Value, &op)
	}
	return op
}

// adapterCalls is what concurrent calls share.
type adapterCalls struct {
	adapterSync.Mutex
	locals    map[uint64]map[string]map[string]any // by process and key
	latencies map[string][]adapterTime.Duration    // those of the last calls of each operation
}

// perform makes a call, and cancels it after the requested fraction of a recent latency.
func (c *adapterCalls) perform(request adapterRequest, extras adapterAnswer, invoke func(AdapterOperation) (any, error)) (any, error) {
	op, latency, start := request.operation(), adapterTime.Millisecond, adapterTime.Now()
	c.Lock()
	if c.locals[op.Process] == nil {
		c.locals[op.Process] = map[string]map[string]any{}
	}
	locals := c.locals[op.Process]
	if op.Local = locals[op.Key]; op.Local == nil {
		op.Local = map[string]any{}
	}
	if recent := c.latencies[op.Name]; len(recent) > 0 {
		latency = recent[adapterRand.Intn(len(recent))]
	}
	c.Unlock()
	var timer *adapterTime.Timer
	if request.Cancel != nil {
		var cancel func()
		op.Context, cancel = adapterContext.WithCancel(op.Context)
		timer = adapterTime.AfterFunc(adapterTime.Duration(*request.Cancel*float64(latency)), cancel)
	}
	value, err := invoke(op)
	isCancelled := timer != nil && !timer.Stop()
	c.Lock()
	defer c.Unlock()
	if len(op.Local) > 0 {
		locals[op.Key] = op.Local
	}
	if len(op.Session) > 0 {
		extras["session"] = op.Session
	}
	if isCancelled {
		extras["cancelled"] = true
		// Libraries report a cancellation with errors of their own.
		if answer := new(adapterAnswer); err != nil && !adapterErrors.As(err, &answer) {
			err = &adapterAnswer{"type": "info", "error": map[string]any{"code": "cancelled", "text": err.Error()}}
		}
	} else if c.latencies[op.Name] = append(c.latencies[op.Name], adapterTime.Since(start)); len(c.latencies[op.Name]) > 50 {
		c.latencies[op.Name] = c.latencies[op.Name][1:]
	}
	return value, err
}

// ServeAdapter performs Tribunal's operations until it has no more.
//
// connect returns a client, whose Close is called if it has one. If connect is nil, the client is the
// AdapterNode. invoke returns the result. After a panic, or any error but AdapterFailed and
// AdapterRefused, the outcome is unknown.
func ServeAdapter[Client any](invoke func(Client, AdapterOperation) (any, error), connect func(AdapterNode) (Client, error)) {
	if connect == nil {
		connect = func(node AdapterNode) (Client, error) { return any(node).(Client), nil }
	}
	var client *Client
	calls := adapterCalls{locals: map[uint64]map[string]map[string]any{}, latencies: map[string][]adapterTime.Duration{}}
	serveAdapterRequests(func(request adapterRequest, extras adapterAnswer) (any, error) {
		if request.Type == "invoke" {
			if client == nil {
				return nil, adapterErrors.New("not connected")
			}
			return calls.perform(request, extras, func(op AdapterOperation) (any, error) { return invoke(*client, op) })
		}
		calls.Lock()
		delete(calls.locals, request.Process)
		calls.Unlock()
		if request.Type == "close" && request.hasProcess {
			return nil, nil
		}
		if previous := client; previous != nil {
			client = nil
			switch closer := any(*previous).(type) {
			case interface{ Close() }:
				closer.Close()
			case interface{ Close() error }:
				_ = closer.Close() // The connection may be broken already.
			}
		}
		if request.Type != "open" {
			return nil, nil
		}
		opened, err := connect(request.AdapterNode)
		if err != nil {
			return nil, err
		}
		client = &opened
		return adapterSupported(request.Supports, "reuse", "share", "cancel", "wait", "readers"), nil
	})
}

func adapterSupported(requested []string, known ...string) (both []string) {
	for _, word := range requested {
		for _, other := range known {
			if word == other {
				both = append(both, word)
			}
		}
	}
	return both
}

func serveAdapterRequests(perform func(request adapterRequest, extras adapterAnswer) (any, error)) {
	// The answers move to a private descriptor, out of reach of loggers, C libraries and child processes.
	descriptor, err := adapterSyscall.Dup(1)
	if err != nil || adapterSyscall.Dup3(2, 1, 0) != nil {
		panic("cannot redirect standard output")
	}
	adapterSyscall.CloseOnExec(descriptor)
	input, output := bufio.NewReader(os.Stdin), os.NewFile(uintptr(descriptor), "answers")
	var firstPanic adapterSync.Once
	attempt := func(request adapterRequest, extras adapterAnswer) (value any, err error) {
		defer func() {
			if failure := recover(); failure != nil {
				err = fmt.Errorf("panic: %v", failure)
				firstPanic.Do(func() { fmt.Fprintf(os.Stderr, "%v\n%s", err, debug.Stack()) })
			}
		}()
		err = adapterErrors.New("panic: nil") // before Go 1.21, recover does not show panic(nil)
		return perform(request, extras)
	}
	respond := func(request adapterRequest) {
		fields := adapterAnswer{"id": request.ID}
		value, err := attempt(request, fields)
		response := &adapterAnswer{"type": "ok", "value": value}
		if err != nil && !adapterErrors.As(err, &response) {
			response = &adapterAnswer{"type": "info", "error": err.Error()}
		}
		for name, field := range *response {
			fields[name] = field
		}
		text, err := json.Marshal(fields)
		if err != nil {
			reason := map[string]any{"code": "bad-answer", "text": "the result is not JSON: " + err.Error()}
			text = encode(adapterAnswer{"id": request.ID, "type": "info", "error": reason})
		}
		fmt.Fprintf(output, "%s\n", text) // A file serializes its writes.
	}
	var opened adapterRequest
	for {
		line, err := input.ReadBytes('\n')
		if err != nil {
			return
		}
		// An operation that names no process has that of `open`.
		request := adapterRequest{AdapterNode: AdapterNode{Process: opened.Process}, Session: map[string]string{}}
		var named struct{ Process *uint64 }
		decode(line, &request)
		decode(line, &named)
		request.hasProcess = named.Process != nil
		if request.Type == "open" {
			opened = request
		}
		if request.Type == "invoke" && adapterSupported(opened.Supports, "share") != nil {
			go respond(request)
		} else {
			respond(request)
		}
	}
}
