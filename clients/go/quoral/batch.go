package quoral

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/grpc/codes"

	quoralv1 "quoral/v1"
)

const batchItemsMax = 1000

// Batch sends 1 to 1 000 items in one message, and returns their outcomes in the same order. It is no transaction, so
// check each [Outcome.Err]. Items of one row run in order. The timeout is for the whole batch.
func (k *Keyspace) Batch(ctx context.Context, items ...Item) ([]Outcome, error) {
	if len(items) == 0 || len(items) > batchItemsMax {
		return nil, invalid("the batch has %d items, must have 1 to %d", len(items), batchItemsMax)
	}
	var reads []Item
	for i, item := range items {
		if item.err != nil {
			return nil, fmt.Errorf("item %d: %w", i, item.err)
		} else if item.kind == kindCheck || item.keyspace != "" {
			return nil, invalid("item %d: only a transaction takes Check and In", i)
		} else if item.lacksContext() {
			reads = append(reads, Get(item.key, Sort(item.sort)))
		}
	}
	ctx, cancel := k.cluster.limit(ctx)
	defer cancel()
	if reads != nil {
		if needed, err := k.readsBeforeDelete(ctx, items[0].key); err != nil {
			return nil, err
		} else if needed {
			found, err := k.send(ctx, reads)
			if err != nil {
				return nil, err
			}
			items = slices.Clone(items)
			for i := range items {
				if items[i].lacksContext() {
					items[i].context, items[i].err, found = found[0].Row.Context, found[0].Err, found[1:]
				}
			}
		}
	}
	return k.send(ctx, items)
}

// send leaves out the items that have an error. That error is their outcome.
func (k *Keyspace) send(ctx context.Context, items []Item) ([]Outcome, error) {
	outcomes, ids := make([]Outcome, len(items)), make([][]byte, len(items))
	r := request{key: items[0].key, reads: true, once: !keepsOrderIfRepeated(items)}
	var sent []int
	for i, item := range items {
		if outcomes[i].Err = item.err; item.err == nil {
			sent, ids[i], r.reads = append(sent, i), timedID(), r.reads && item.kind == kindGet
			r.bytes += item.bytes()
		}
	}
	if sent == nil {
		return outcomes, nil
	}
	began := time.Now()
	answer, err := call(ctx, k.cluster, r, func(ctx context.Context, to target) (batchAnswer, error) {
		s := k.sending(ctx, began, to.first)
		batch := &quoralv1.BatchRequest{Keyspace: k.name, TimeoutMs: s.timeoutMs}
		s.keyspace, s.timeoutMs = "", 0
		for _, i := range sent {
			batch.Items = append(batch.Items, items[i].message(ids[i], s))
		}
		answer, err := quoralv1.NewKvClient(to.node).Batch(ctx, batch)
		if err == nil && len(answer.Statuses) != len(sent) {
			err = fmt.Errorf("the node sent %d outcomes for %d items", len(answer.Statuses), len(sent))
		}
		return batchAnswer{answer.GetStatuses(), to.first}, err
	})
	if err != nil {
		return nil, err
	}
	for at, i := range sent {
		outcomes[i] = items[i].outcomeInBatch(answer.statuses[at], answer.first)
	}
	return outcomes, nil
}

type batchAnswer struct {
	statuses []*quoralv1.BatchStatus
	// No earlier attempt can take effect.
	first bool
}

func (i *Item) outcomeInBatch(status *quoralv1.BatchStatus, first bool) Outcome {
	switch s := status.Outcome.(type) {
	case *quoralv1.BatchStatus_Get:
		return i.outcome(s.Get)
	case *quoralv1.BatchStatus_Put:
		return i.outcome(s.Put)
	case *quoralv1.BatchStatus_Delete:
		return i.outcome(s.Delete)
	case *quoralv1.BatchStatus_Conditional:
		return i.outcome(s.Conditional)
	}
	failed := status.GetError()
	err := statusOf(cmp.Or(codes.Code(failed.GetCode()), codes.Unknown), failed.GetMessage(), cmp.Or(failed.GetFailure(), &quoralv1.Failure{}))
	return Outcome{Err: withKind(withApplied(err, i.kind != kindGet && (!first || mayBeApplied(err))))}
}

// keepsOrderIfRepeated is false if a conditional write is followed by another write of its row. If its condition has
// failed at first, a repeat would judge it again, after the later write.
func keepsOrderIfRepeated(items []Item) bool {
	conditional := map[[2]string]bool{}
	for _, item := range items {
		if row := [2]string{item.key, item.sort}; item.kind != kindGet && conditional[row] {
			return false
		} else if item.isConditional() {
			conditional[row] = true
		}
	}
	return true
}
