// Transactions. The cluster remembers the answer to a request id, also a refusal, so the answer of any attempt counts.

package quoral

import (
	"context"
	"fmt"

	quoralv1 "quoral/v1"
)

const transactionKeysMax = 100

// An ActionResult is the result of one item of a transaction that was applied.
type ActionResult struct {
	// Stamp is that of the write. It is 0 for a check.
	Stamp uint64
	// Number is the sum after an add.
	Number int64
}

// A TransactionRefusedError says that a transaction has changed nothing, and never will, because a condition did not hold.
type TransactionRefusedError struct {
	// Failed has the indexes of the items whose conditions did not hold. Others may not have been judged, and
	// [Keyspace.TryTransact] tells which.
	Failed []int
}

func (e *TransactionRefusedError) Error() string {
	return fmt.Sprintf("%v: the items %v of the transaction have failed", ErrCondition, e.Failed)
}

// Unwrap returns [ErrCondition].
func (e *TransactionRefusedError) Unwrap() error { return ErrCondition }

// A TransactionOutcome says what became of each item of a transaction.
type TransactionOutcome struct {
	results []*quoralv1.TransactResult
	applied bool
}

// Applied is false if a condition did not hold. Then the transaction has changed nothing, and never will.
func (o TransactionOutcome) Applied() bool { return o.applied }

// Results returns one result for each item if the transaction was applied, and otherwise nil.
func (o TransactionOutcome) Results() []ActionResult {
	if !o.applied {
		return nil
	}
	var results []ActionResult
	for _, result := range o.results {
		results = append(results, ActionResult{Stamp: result.Stamp, Number: result.Number})
	}
	return results
}

// Failed returns the indexes of the items whose conditions did not hold.
func (o TransactionOutcome) Failed() []int { return o.indexes((*quoralv1.TransactResult).GetFailed) }

// Unjudged returns the indexes of the items that were not judged, so that their conditions may or may not hold.
func (o TransactionOutcome) Unjudged() []int {
	return o.indexes((*quoralv1.TransactResult).GetUnjudged)
}

func (o TransactionOutcome) indexes(isWanted func(*quoralv1.TransactResult) bool) []int {
	var indexes []int
	for i, result := range o.results {
		if isWanted(result) {
			indexes = append(indexes, i)
		}
	}
	return indexes
}

// Check makes an item with which a transaction depends on a row that it does not change. Options: [Sort], and exactly one of
// [IfAbsent], [IfStamp] and [IfValue].
func Check(key string, options ...Option) Item {
	s, err := parse("Check", options, "Sort", "IfAbsent", "IfStamp", "IfValue")
	if err == nil && s.condition == nil {
		err = invalid("Check needs a condition: IfAbsent, IfStamp or IfValue")
	}
	return Item{settings: s, err: err, kind: kindCheck, key: key}
}

// In returns the same item for another keyspace. Only a transaction takes such an item.
func (i Item) In(keyspace string) Item {
	i.keyspace = keyspace
	return i
}

// Transact changes 1 to 100 different rows of cas keyspaces together or not at all. It takes [Put], [Delete], [Add] and
// [Check], and returns their results in the same order. A failed condition is a [TransactionRefusedError].
func (k *Keyspace) Transact(ctx context.Context, items ...Item) ([]ActionResult, error) {
	outcome, err := k.TryTransact(ctx, items...)
	if err == nil && !outcome.Applied() {
		err = &TransactionRefusedError{Failed: outcome.Failed()}
	}
	return outcome.Results(), err
}

// TryTransact is like [Keyspace.Transact], but a failed condition is no error. Use it to learn which conditions did hold.
func (k *Keyspace) TryTransact(ctx context.Context, items ...Item) (TransactionOutcome, error) {
	if err := checkTransaction(items); err != nil {
		return TransactionOutcome{}, err
	}
	r := request{key: items[0].key}
	actions := make([]*quoralv1.TransactAction, len(items))
	for i, item := range items {
		if actions[i] = item.action(); actions[i] == nil {
			return TransactionOutcome{}, invalid("item %d must be a Put, a Delete, an Add or a Check", i)
		}
		r.bytes += item.bytes()
	}
	id := timedID()
	answer, err := call(ctx, k.cluster, r, func(ctx context.Context, to target) (*quoralv1.TransactResponse, error) {
		message := &quoralv1.TransactRequest{Keyspace: k.name, Actions: actions, RequestId: id, TimeoutMs: nodeTimeout(ctx)}
		return quoralv1.NewKvClient(to.node).Transact(ctx, message)
	})
	if err != nil {
		return TransactionOutcome{}, err
	}
	return TransactionOutcome{results: answer.Results, applied: answer.Applied}, nil
}

// TransactGet reads 1 to 100 different rows of cas keyspaces at one instant. It takes items of [Get], and returns their
// rows in the same order. An absent key is no error.
func (k *Keyspace) TransactGet(ctx context.Context, items ...Item) ([]Row, error) {
	if err := checkTransaction(items); err != nil {
		return nil, err
	}
	keys := make([]*quoralv1.TransactKey, len(items))
	for i, item := range items {
		if item.kind != kindGet {
			return nil, invalid("item %d must be a Get", i)
		}
		keys[i] = &quoralv1.TransactKey{Keyspace: item.keyspace, Key: []byte(item.key), Sort: []byte(item.sort)}
	}
	r := request{key: items[0].key, reads: true}
	values, err := call(ctx, k.cluster, r, func(ctx context.Context, to target) ([]*quoralv1.TransactValue, error) {
		message := &quoralv1.TransactGetRequest{Keyspace: k.name, Keys: keys, TimeoutMs: nodeTimeout(ctx)}
		answer, err := quoralv1.NewKvClient(to.node).TransactGet(ctx, message)
		if err == nil && len(answer.Values) != len(keys) {
			err = fmt.Errorf("the node sent %d values for %d keys", len(answer.Values), len(keys))
		}
		return answer.GetValues(), err
	})
	if err != nil {
		return nil, err
	}
	rows := make([]Row, len(items))
	for i, item := range items {
		rows[i] = Row{Key: item.key, Sort: item.sort}
		if current := values[i].Current; current != nil {
			rows[i] = rowOf(item.key, item.sort, nil, current)
		}
	}
	return rows, nil
}

func checkTransaction(items []Item) error {
	if len(items) == 0 || len(items) > transactionKeysMax {
		return invalid("the transaction has %d items, must have 1 to %d", len(items), transactionKeysMax)
	}
	for i, item := range items {
		if item.err != nil {
			return fmt.Errorf("item %d: %w", i, item.err)
		}
		if item.r != nil || item.w != nil || item.context != nil {
			return invalid("item %d: a transaction does not take the options R, W and Replacing", i)
		}
	}
	return nil
}

// action returns nil if a transaction can't have an item of this kind.
func (i *Item) action() *quoralv1.TransactAction {
	action := &quoralv1.TransactAction{Keyspace: i.keyspace, Key: []byte(i.key), Sort: []byte(i.sort), Condition: i.condition}
	switch i.kind {
	case kindPut:
		action.Kind = &quoralv1.TransactAction_Put{Put: &quoralv1.TransactPut{Value: i.value, TtlMs: i.ttlMs(), KeepTtl: i.keepTTL}}
	case kindDelete:
		action.Kind = &quoralv1.TransactAction_Delete{Delete: &quoralv1.TransactDelete{}}
	case kindAdd:
		action.Kind = &quoralv1.TransactAction_Add{Add: &quoralv1.TransactAdd{Amount: i.amount, Min: i.min, Max: i.max, TtlMs: i.ttlMs()}}
	case kindCheck:
		action.Kind = &quoralv1.TransactAction_Check{Check: &quoralv1.TransactCheck{}}
	case kindGet, kindTouch:
		return nil
	}
	return action
}
