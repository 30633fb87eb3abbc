// A request for one row, and its messages. A call of its own and an item of a batch are made in the same way.

package quoral

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"time"

	quoralv1 "quoral/v1"
)

// An Item is a request for [Keyspace.Batch] or for a transaction. The functions that make one take the options
// of the method of that name.
type Item struct {
	settings
	kind   kind
	key    string
	value  []byte
	amount int64
	err    error
	// Makes a touch return the value.
	gets bool
	// Empty means the keyspace of the call.
	keyspace string
}

type kind int

const (
	kindGet kind = iota
	kindPut
	kindDelete
	kindAdd
	kindTouch
	kindCheck
)

// An Outcome is what became of an [Item].
type Outcome struct {
	// Err is the error that a call of its own would have returned.
	Err error
	// Row is the answer to a get.
	Row Row
	// Written is the answer to a write.
	Written Written
	// Number is the sum after an add.
	Number int64
}

// Get makes an item that does [Keyspace.Get].
func Get(key string, options ...Option) Item {
	s, err := parse("Get", options, "Sort", "R")
	return Item{settings: s, err: err, kind: kindGet, key: key}
}

// Put makes an item that does [Keyspace.Put].
func Put(key string, value []byte, options ...Option) Item {
	s, err := parse("Put", options, "Sort", "TTL", "Replacing", "W", "IfAbsent", "IfStamp", "IfValue", "KeepTTL")
	return Item{settings: s, err: err, kind: kindPut, key: key, value: value}
}

// Delete makes an item that does [Keyspace.Delete].
func Delete(key string, options ...Option) Item {
	s, err := parse("Delete", options, "Sort", "Replacing", "W", "IfAbsent", "IfStamp", "IfValue")
	return Item{settings: s, err: err, kind: kindDelete, key: key}
}

// Add makes an item that does [Keyspace.Add].
func Add(key string, amount int64, options ...Option) Item {
	s, err := parse("Add", options, "Sort", "TTL", "Min", "Max")
	return Item{settings: s, err: err, kind: kindAdd, key: key, amount: amount}
}

// Touch makes an item that does [Keyspace.Touch].
func Touch(key string, options ...Option) Item {
	s, err := parse("Touch", options, "Sort", "TTL", "IfStamp", "IfValue")
	return Item{settings: s, err: err, kind: kindTouch, key: key}
}

func (i *Item) isConditional() bool {
	return i.condition != nil || i.kind == kindAdd || i.kind == kindTouch
}

// bytes is about the size of the item's message.
func (i *Item) bytes() int {
	return len(i.key) + len(i.sort) + len(i.value) + len(i.context) + len(i.condition.GetValue())
}

func (i *Item) lacksContext() bool {
	return i.kind == kindDelete && i.condition == nil && i.context == nil
}

// timedID makes a request id with the time in it. A cas key can forget such ids, and so takes any number of writes.
func timedID() []byte {
	id := make([]byte, 16)
	binary.BigEndian.PutUint64(id, 0x51C5<<48|uint64(time.Now().UnixMilli())&(1<<48-1))
	rand.Read(id[8:])
	return id
}

// A sending is what differs between the attempts of a request.
type sending struct {
	keyspace         string
	first            bool
	timeoutMs, ageMs uint64
	firstSent        *quoralv1.ClockReading
}

func (k *Keyspace) sending(ctx context.Context, began time.Time, first bool) sending {
	return sending{k.name, first, nodeTimeout(ctx), uint64(time.Since(began).Milliseconds()), nil}
}

func (i *Item) getRequest(keyspace string, timeoutMs uint64) *quoralv1.GetRequest {
	get := &quoralv1.GetRequest{Keyspace: keyspace, Key: []byte(i.key), Sort: []byte(i.sort), TimeoutMs: timeoutMs}
	if name, number := i.r.wire(); name != 0 {
		get.Answers = &quoralv1.GetRequest_RLevel{RLevel: name}
	} else if number != 0 {
		get.Answers = &quoralv1.GetRequest_R{R: number}
	}
	return get
}

func (i *Item) message(id []byte, s sending) *quoralv1.BatchItem {
	key, sort := []byte(i.key), []byte(i.sort)
	item := &quoralv1.BatchItem{}
	switch i.kind {
	case kindGet:
		item.Request = &quoralv1.BatchItem_Get{Get: i.getRequest(s.keyspace, s.timeoutMs)}
	case kindPut:
		put := &quoralv1.PutRequest{Keyspace: s.keyspace, Key: key, Sort: sort, Value: i.value, Context: i.context,
			TtlMs: i.ttlMs(), TimeoutMs: s.timeoutMs, RequestId: id, FirstAttempt: s.first, AgeMs: &s.ageMs, FirstSent: s.firstSent}
		if name, number := i.w.wire(); name != 0 {
			put.Acks = &quoralv1.PutRequest_WLevel{WLevel: name}
		} else if number != 0 {
			put.Acks = &quoralv1.PutRequest_W{W: number}
		}
		item.Request = &quoralv1.BatchItem_Put{Put: put}
		if i.condition != nil {
			item.Request = &quoralv1.BatchItem_PutIf{PutIf: &quoralv1.PutIfRequest{Put: put, Condition: i.condition, KeepTtl: i.keepTTL}}
		}
	case kindDelete:
		del := &quoralv1.DeleteRequest{Keyspace: s.keyspace, Key: key, Sort: sort, Context: i.context,
			TimeoutMs: s.timeoutMs, RequestId: id, FirstAttempt: s.first, AgeMs: &s.ageMs, FirstSent: s.firstSent}
		if name, number := i.w.wire(); name != 0 {
			del.Acks = &quoralv1.DeleteRequest_WLevel{WLevel: name}
		} else if number != 0 {
			del.Acks = &quoralv1.DeleteRequest_W{W: number}
		}
		item.Request = &quoralv1.BatchItem_Delete{Delete: del}
		if i.condition != nil {
			item.Request = &quoralv1.BatchItem_DeleteIf{DeleteIf: &quoralv1.DeleteIfRequest{Delete: del, Condition: i.condition}}
		}
	case kindAdd:
		item.Request = &quoralv1.BatchItem_Add{Add: &quoralv1.AddRequest{Keyspace: s.keyspace, Key: key, Sort: sort,
			Amount: i.amount, Min: i.min, Max: i.max, TtlMs: i.ttlMs(), TimeoutMs: s.timeoutMs, RequestId: id, FirstAttempt: s.first}}
	case kindTouch:
		item.Request = &quoralv1.BatchItem_Touch{Touch: &quoralv1.TouchRequest{Keyspace: s.keyspace, Key: key, Sort: sort,
			Condition: i.condition, TtlMs: i.ttlMs(), TimeoutMs: s.timeoutMs, RequestId: id, FirstAttempt: s.first}}
	}
	return item
}

// A plainAnswer is that of a put or a delete without a condition.
type plainAnswer interface {
	GetStamp() uint64
	GetContext() []byte
	GetClock() *quoralv1.ClockReading
}

// outcome takes any of the four answers.
func (i *Item) outcome(answer any) (o Outcome) {
	switch a := answer.(type) {
	case *quoralv1.GetResponse:
		o.Row = rowOf(i.key, i.sort, a.Context, a.Siblings...)
	case plainAnswer:
		o.Written = Written{Stamp: a.GetStamp(), Context: a.GetContext()}
	case *quoralv1.ConditionalResponse:
		o.Row = Row{Key: i.key, Sort: i.sort}
		failed := &ConditionError{Number: a.Number}
		if a.Current != nil {
			o.Row = rowOf(i.key, i.sort, nil, a.Current)
			failed.Current = &o.Row.Siblings[0]
		}
		if a.Applied {
			o.Written.Stamp, o.Number = a.Stamp, a.Number
		} else {
			o.Err = failed
		}
	}
	return o
}
