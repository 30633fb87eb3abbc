package main

import (
	"cmp"
	"context"
	"encoding/hex"
	"fmt"
	"iter"
	"log/slog"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"

	"quoral"
	quoralv1 "quoral/v1"
)

type adapter struct {
	client   *quoral.Client
	bare     *grpc.ClientConn
	lock     *quoral.Lock
	nextPage func() (quoral.Page, error, bool)
	endWatch func()
	events   *events
}

// events keeps the lines of a logger.
type events struct {
	mutex sync.Mutex
	lines []string
}

func (e *events) Write(line []byte) (int, error) {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	e.lines = append(e.lines, strings.TrimSpace(string(line)))
	return len(line), nil
}

func (e *events) all() []string {
	e.mutex.Lock()
	defer e.mutex.Unlock()
	return append([]string{}, e.lines...)
}

func (a *adapter) close() {
	if a.client != nil {
		check(a.client.Close())
		check(a.bare.Close())
	}
	if a.endWatch != nil {
		a.endWatch()
	}
	*a = adapter{}
}

func (a *adapter) connect(r request) (err error) {
	a.close()
	a.events = &events{}
	a.client, err = quoral.New(quoral.Config{Endpoints: r.Endpoints, Timeout: duration(r.TimeoutMs), CAFile: r.CAFile, Token: r.Token,
		NoDiscovery: !r.Discovery, Logger: slog.New(slog.NewTextHandler(a.events, nil))})
	if err == nil {
		a.bare = must(grpc.NewClient(r.Endpoints[0], grpc.WithTransportCredentials(insecure.NewCredentials()), grpc.WithNoProxy()))
	}
	return err
}

func (a *adapter) run(ctx context.Context, r request) (object, error) {
	if r.TimeoutMs != 0 && (r.Op == "get" || r.Op == "put") {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, duration(r.TimeoutMs))
		defer cancel()
	}
	switch r.Op {
	case "events":
		return object{"events": a.events.all()}, nil
	case "connect":
		return object{}, a.connect(r)
	case "ensure_keyspace":
		ensure := a.client.EnsureKeyspace
		if r.Feed {
			ensure = a.client.EnsureKeyspaceWithFeed
		}
		_, err := ensure(ctx, r.Keyspace, quoral.Policy(r.Conflicts))
		return object{}, err
	case "repeat":
		return object{}, a.repeat(ctx, r)
	case "transact":
		return transact(ctx, a.client.Keyspace(r.Keyspace), r.Items)
	case "transact_get":
		return transactGet(ctx, a.client.Keyspace(r.Keyspace), r.Items)
	case "bare_get":
		_, err := quoralv1.NewKvClient(a.bare).Get(ctx, &quoralv1.GetRequest{Keyspace: r.Keyspace, Key: []byte(r.Key)})
		return object{}, err
	case "bare_put":
		put := &quoralv1.PutRequest{Keyspace: r.Keyspace, Key: []byte(r.Key), Value: []byte(r.Value)}
		_, err := quoralv1.NewKvClient(a.bare).Put(ctx, put)
		return object{}, err
	case "wait_lost":
		<-a.lock.Context().Done()
		return object{}, nil
	case "unlock":
		return object{}, a.lock.Unlock(ctx)
	case "page":
		page, err, _ := a.nextPage()
		return object{"changes": listed(page.Changes), "cursor": hex.EncodeToString(page.Cursor)}, err
	}
	return a.runInKeyspace(ctx, a.client.Keyspace(r.Keyspace), r, r.options())
}

func (a *adapter) runInKeyspace(ctx context.Context, k *quoral.Keyspace, r request, options []quoral.Option) (object, error) {
	counted := func(count int, err error) (object, error) { return object{"count": count}, err }
	switch r.Op {
	case "get":
		row, err := k.Get(ctx, r.Key, options...)
		if r.repeated {
			return nil, err
		}
		return got(row), err
	case "put":
		w, err := k.Put(ctx, r.Key, []byte(r.Value), options...)
		if r.repeated {
			return nil, err
		}
		return written(w), err
	case "delete":
		return object{}, k.Delete(ctx, r.Key, options...)
	case "update":
		_, err := k.Update(ctx, r.Key, func(values [][]byte) ([]byte, error) {
			return []byte(strings.Join(append(slices.Sorted(slices.Values(texts(values))), r.Append), ",")), nil
		}, options...)
		return object{}, err
	case "add":
		sum, err := k.Add(ctx, r.Key, number(r.Amount), options...)
		return object{"number": sum}, err
	case "touch":
		_, err := k.Touch(ctx, r.Key, options...)
		return object{}, err
	case "get_and_touch":
		row, err := k.GetAndTouch(ctx, r.Key, options...)
		return object{"values": texts(row.Values())}, err
	case "batch":
		return batch(ctx, k, r.Items)
	case "scan":
		var rows []quoral.Row
		for row, err := range k.Scan(ctx, r.Key, options...) {
			if err != nil {
				return nil, err
			}
			rows = append(rows, row)
		}
		return object{"rows": listed(rows)}, nil
	case "count":
		return counted(k.Count(ctx, r.Key, options...))
	case "delete_all":
		return counted(k.DeleteAll(ctx, r.Key, options...))
	case "expire_all":
		return counted(k.ExpireAll(ctx, r.Key, duration(*r.TTLMs), options...))
	case "lock":
		lock, err := k.Lock(ctx, r.Key, duration(*r.TTLMs), options...)
		if err != nil {
			return nil, err
		}
		a.lock = lock
		return object{"token": strconv.FormatUint(lock.Token(), 10)}, nil
	case "watch":
		if a.endWatch != nil {
			a.endWatch()
		}
		a.nextPage, a.endWatch = iter.Pull2(k.Watch(ctx, r.Key, options...))
		_, err, _ := a.nextPage()
		return object{}, err
	}
	return runOnIndex(ctx, k, r, options)
}

func runOnIndex(ctx context.Context, k *quoral.Keyspace, r request, options []quoral.Option) (object, error) {
	list := []object{}
	switch r.Op {
	case "create_index":
		return object{}, k.CreateIndex(ctx, r.Index, r.Field, options...)
	case "drop_index":
		return object{}, k.DropIndex(ctx, r.Index)
	case "indexes":
		infos, err := k.Indexes(ctx, options...)
		for _, info := range infos {
			index, built := info.Index, []bool{}
			for _, build := range info.Builds {
				built = append(built, build.PartitionsBuilt == build.Partitions)
			}
			list = append(list, object{"name": index.Name, "field": index.Field, "number": index.Number, "per_key": index.PerKey, "built": built})
		}
		return object{"indexes": list}, err
	case "query":
		for row, err := range k.Query(ctx, r.Index, options...) {
			if err != nil {
				return nil, err
			}
			list = append(list, queried(row))
		}
		return object{"rows": list}, nil
	case "query_pages":
		pages, cursor := 0, ""
		for page, err := range k.QueryPages(ctx, r.Index, options...) {
			if err != nil {
				return nil, err
			}
			for _, row := range page.Rows {
				list = append(list, queried(row))
			}
			pages, cursor = pages+1, hex.EncodeToString(page.Cursor)
		}
		return object{"rows": list, "pages": pages, "cursor": cursor}, nil
	case "count_query":
		count, err := k.CountQuery(ctx, r.Index, options...)
		return object{"count": count}, err
	}
	return nil, fmt.Errorf("there is no op %q", r.Op)
}

func itemsOf(requests []request) []quoral.Item {
	items := make([]quoral.Item, len(requests))
	for i, r := range requests {
		switch r.Op {
		case "get", "":
			items[i] = quoral.Get(r.Key, r.options()...)
		case "put":
			items[i] = quoral.Put(r.Key, []byte(r.Value), r.options()...)
		case "delete":
			items[i] = quoral.Delete(r.Key, r.options()...)
		case "add":
			items[i] = quoral.Add(r.Key, number(r.Amount), r.options()...)
		case "check":
			items[i] = quoral.Check(r.Key, r.options()...)
		}
		items[i] = items[i].In(r.Keyspace)
	}
	return items
}

func transact(ctx context.Context, k *quoral.Keyspace, requests []request) (object, error) {
	results, err := k.Transact(ctx, itemsOf(requests)...)
	answers := []object{}
	for _, result := range results {
		answers = append(answers, object{"stamp": strconv.FormatUint(result.Stamp, 10), "number": result.Number})
	}
	return object{"results": answers}, err
}

func transactGet(ctx context.Context, k *quoral.Keyspace, requests []request) (object, error) {
	rows, err := k.TransactGet(ctx, itemsOf(requests)...)
	answers := []object{}
	for _, row := range rows {
		answers = append(answers, got(row))
	}
	return object{"rows": answers}, err
}

func batch(ctx context.Context, k *quoral.Keyspace, requests []request) (object, error) {
	outcomes, err := k.Batch(ctx, itemsOf(requests)...)
	answers := []object{}
	for i, o := range outcomes {
		byOp := map[string]object{"get": got(o.Row), "put": written(o.Written), "delete": {}, "add": {"number": o.Number}}
		answers = append(answers, answer(byOp[requests[i].Op], o.Err))
	}
	return object{"outcomes": answers}, err
}

func (a *adapter) repeat(ctx context.Context, r request) (first error) {
	var begun atomic.Int64
	callers := max(1, r.Callers)
	ended := make(chan error)
	for caller := range callers {
		go func() {
			own := *r.Request
			own.repeated = true
			own.Key, own.Keyspace = strings.ReplaceAll(own.Key, "#", strconv.Itoa(caller)), cmp.Or(own.Keyspace, r.Keyspace)
			var err error
			for err == nil && begun.Add(1) <= int64(r.Times) {
				_, err = a.run(ctx, own)
			}
			ended <- err
		}()
	}
	for range callers {
		first = cmp.Or(first, <-ended)
	}
	return first
}
