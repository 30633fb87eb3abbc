// This program lets the conformance suite call the library. clients/conformance/README.md has its protocol.
package main

import (
	"context"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io"
	"log"
	"os"
	"runtime"
	"runtime/pprof"
	"strconv"
	"strings"
	"time"

	"quoral"
)

type object = map[string]any

type request struct {
	Op, Keyspace, Key, Value, Append, Conflicts, Token, Start, End string
	Sort, Prefix, Context, Cursor                                  *string
	Endpoints                                                      []string
	Amount                                                         json.Number
	Min, Max                                                       *json.Number
	Limit                                                          *int
	Times, Callers                                                 int
	Reverse, Discovery, Feed                                       bool
	Items                                                          []request
	Request                                                        *request

	Index, Field   string
	Eq             *string
	R              *quoral.Level
	Number, Builds bool

	PerKey    bool     `json:"per_key"`
	CAFile    string   `json:"ca_file"`
	TimeoutMs float64  `json:"timeout_ms"`
	TTLMs     *float64 `json:"ttl_ms"`
	WaitMs    *float64 `json:"wait_ms"`
	IfAbsent  bool     `json:"if_absent"`
	IfStamp   *uint64  `json:"if_stamp,string"`
	IfValue   *string  `json:"if_value"`
	KeepTTL   bool     `json:"keep_ttl"`
	FromStart bool     `json:"from_start"`

	// Nobody reads the answer, and making it would count against the library in the benchmark.
	repeated bool
}

func main() {
	var a adapter
	input, output := json.NewDecoder(os.Stdin), json.NewEncoder(os.Stdout)
	for {
		var r request
		err := input.Decode(&r)
		if err == io.EOF {
			break
		}
		check(err)
		check(output.Encode(answer(a.run(context.Background(), r))))
	}
	a.close()
	// gRPC's goroutines end a moment after their connection, and there is no event for that.
	for deadline := time.Now().Add(5 * time.Second); runtime.NumGoroutine() > 1; time.Sleep(time.Millisecond) {
		if time.Now().After(deadline) {
			check(pprof.Lookup("goroutine").WriteTo(os.Stderr, 1))
			log.Fatal("the closed client has left goroutines")
		}
	}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](result T, err error) T {
	check(err)
	return result
}

func duration(ms float64) time.Duration { return time.Duration(ms * float64(time.Millisecond)) }

func number(text json.Number) int64 { return must(text.Int64()) }

// options leaves out a time to live that the call takes as an argument.
func (r request) options() (options []quoral.Option) {
	add := func(given bool, option func() quoral.Option) {
		if given {
			options = append(options, option())
		}
	}
	add(r.Sort != nil, func() quoral.Option { return quoral.Sort(*r.Sort) })
	add(r.Prefix != nil, func() quoral.Option { return quoral.Prefix(*r.Prefix) })
	if strings.Contains(r.Op, "query") {
		add(r.Key != "", func() quoral.Option { return quoral.Key(r.Key) })
		add(r.Eq != nil, func() quoral.Option { return r.term(*r.Eq, quoral.Equal, quoral.Equal, quoral.Equal) })
		add(r.Start != "", func() quoral.Option { return r.term(r.Start, quoral.Start, quoral.Start, quoral.Start) })
		add(r.End != "", func() quoral.Option { return r.term(r.End, quoral.End, quoral.End, quoral.End) })
	} else {
		add(r.Start+r.End != "", func() quoral.Option { return quoral.Range(r.Start, r.End) })
		add(r.Number, quoral.Numbers)
	}
	add(r.R != nil, func() quoral.Option { return quoral.R(*r.R) })
	add(r.Limit != nil, func() quoral.Option { return quoral.Limit(*r.Limit) })
	add(r.Context != nil, func() quoral.Option { return quoral.Replacing(must(hex.DecodeString(*r.Context))) })
	add(r.Cursor != nil, func() quoral.Option { return quoral.After(must(hex.DecodeString(*r.Cursor))) })
	add(r.TTLMs != nil && r.Op != "lock" && r.Op != "expire_all", func() quoral.Option { return quoral.TTL(duration(*r.TTLMs)) })
	add(r.WaitMs != nil, func() quoral.Option { return quoral.Wait(duration(*r.WaitMs)) })
	add(r.IfStamp != nil, func() quoral.Option { return quoral.IfStamp(*r.IfStamp) })
	add(r.IfValue != nil, func() quoral.Option { return quoral.IfValue([]byte(*r.IfValue)) })
	add(r.Min != nil, func() quoral.Option { return quoral.Min(number(*r.Min)) })
	add(r.Max != nil, func() quoral.Option { return quoral.Max(number(*r.Max)) })
	add(r.IfAbsent, quoral.IfAbsent)
	add(r.KeepTTL, quoral.KeepTTL)
	add(r.Reverse, quoral.Reverse)
	add(r.FromStart, quoral.FromStart)
	add(r.PerKey, quoral.PerKey)
	add(r.Builds, quoral.Builds)
	return options
}

func (r request) term(term string, text func(string) quoral.Option, whole func(int64) quoral.Option, float func(float64) quoral.Option) quoral.Option {
	if !r.Number {
		return text(term)
	} else if number, err := strconv.ParseInt(term, 10, 64); err == nil {
		return whole(number)
	}
	return float(must(strconv.ParseFloat(term, 64)))
}

var errorNames = map[error]string{
	quoral.ErrInvalid: "invalid", quoral.ErrUnavailable: "unavailable", quoral.ErrUnauthenticated: "unauthenticated",
	quoral.ErrDenied: "denied", quoral.ErrNoKeyspace: "not_found", quoral.ErrGap: "gap", quoral.ErrLockLost: "lock_lost",
	quoral.ErrNoIndex: "not_found",
}

func answer(result object, err error) object {
	if err == nil {
		return result
	}
	maybe := errors.Is(err, quoral.ErrUnknownOutcome)
	result = object{"error": "other", "message": err.Error(), "maybe": maybe}
	for kind, name := range errorNames {
		if errors.Is(err, kind) {
			result["error"] = name
		}
	}
	var failed *quoral.ConditionError
	var refused *quoral.TransactionRefusedError
	if maybe {
		result["error"] = "unknown"
	} else if errors.As(err, &refused) {
		result["error"], result["failed"] = "condition", refused.Failed
	} else if errors.As(err, &failed) {
		result["error"], result["values"] = "condition", []string{}
		if failed.Current != nil {
			result["values"] = []string{string(failed.Current.Value)}
		}
	}
	return result
}

func texts(values [][]byte) []string {
	texts := []string{}
	for _, value := range values {
		texts = append(texts, string(value))
	}
	return texts
}

func got(row quoral.Row) object {
	result := object{"values": texts(row.Values()), "context": hex.EncodeToString(row.Context)}
	if len(row.Siblings) == 1 {
		result["stamp"] = strconv.FormatUint(row.Siblings[0].Stamp, 10)
		result["expires_at_ms"] = max(0, row.Siblings[0].ExpiresAt.UnixMilli())
	}
	return result
}

func written(w quoral.Written) object { return object{"stamp": strconv.FormatUint(w.Stamp, 10)} }

func listed(rows []quoral.Row) []object {
	list := []object{}
	for _, row := range rows {
		list = append(list, object{"key": row.Key, "sort": row.Sort, "values": texts(row.Values())})
	}
	return list
}

func queried(row quoral.QueryRow) object {
	return object{"key": row.Key, "sort": row.Sort, "values": texts(row.Values()), "term": row.Term}
}
