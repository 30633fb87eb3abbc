// Scans, and what is done to all rows of a partition key by a scan.

package quoral

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"time"

	quoralv1 "quoral/v1"
)

const (
	pageRowsMax = 1000
	// A batch of DeleteAll or ExpireAll ends at either limit. A busy node refuses a large batch as a whole.
	changeItems, changeBytes = 100, 2 << 20
)

// Scan yields the rows of a partition key in the order of their sort keys, or all rows of the keyspace if key is empty.
// An error is the last thing that it yields. Options: [Prefix], [Range], [Limit], [Reverse], [R], [Strict].
func (k *Keyspace) Scan(ctx context.Context, key string, options ...Option) iter.Seq2[Row, error] {
	s, err := parse("Scan", options, "Prefix", "Range", "Limit", "Reverse", "R", "Strict")
	return k.pages(key, s).rows(ctx, err)
}

// A ScanPage is one answer to a scan. It may have no rows, even if more pages follow.
type ScanPage struct {
	Rows []Row
	// Sloppy says that fallbacks have answered in place of home replicas. Rows may then be old or missing.
	Sloppy bool
	_      struct{}
}

// ScanPages is like [Keyspace.Scan], but yields pages, which say whether a sloppy quorum has answered.
func (k *Keyspace) ScanPages(ctx context.Context, key string, options ...Option) iter.Seq2[ScanPage, error] {
	return func(yield func(ScanPage, error) bool) {
		s, err := parse("ScanPages", options, "Prefix", "Range", "Limit", "Reverse", "R", "Strict")
		for pages := k.pages(key, s); err == nil && pages.wanted > 0; {
			var got page[Row]
			if got, err = pages.next(ctx); err == nil && !yield(ScanPage{Rows: got.rows, Sloppy: got.isSloppy}, nil) {
				return
			}
		}
		if err != nil {
			yield(ScanPage{}, err)
		}
	}
}

// A page is the answer to one request of a [pager].
type page[T any] struct {
	rows []T
	// cursor is where the next page begins.
	cursor   []byte
	isSloppy bool
}

// A pager makes a request of its own for each page of a scan or a query. So any node can go on, and nothing times out or
// piles up while the caller works.
type pager[T any] struct {
	cluster *Cluster
	key     string
	cursor  []byte
	// How many rows may still come. It is 0 after the last page.
	wanted int
	// ask is one attempt. It returns the page after the cursor.
	ask func(ctx context.Context, to *node, cursor []byte, limit uint64) (page[T], error)
}

func (k *Keyspace) pages(key string, s settings) pager[Row] {
	ask := func(ctx context.Context, to *node, cursor []byte, limit uint64) (page[Row], error) {
		scan := &quoralv1.ScanRequest{Keyspace: k.name, Key: []byte(key), Cursor: cursor, Limit: limit, TimeoutMs: nodeTimeout(ctx),
			Prefix: []byte(s.prefix), Start: []byte(s.start), End: []byte(s.end), Reverse: s.reverse}
		if s.isStrict {
			scan.Sloppy = new(bool)
		}
		if name, number := s.r.wire(); name != 0 {
			scan.Answers = &quoralv1.ScanRequest_RLevel{RLevel: name}
		} else if number != 0 {
			scan.Answers = &quoralv1.ScanRequest_R{R: number}
		}
		stream, err := quoralv1.NewKvClient(to).Scan(ctx, scan)
		if err != nil {
			return page[Row]{}, err
		}
		answer, err := stream.Recv()
		var rows []Row
		for _, entry := range answer.GetEntries() {
			rows = append(rows, rowOfEntry(entry))
		}
		return page[Row]{rows, answer.GetCursor(), answer.GetSloppy()}, err
	}
	return pager[Row]{k.cluster, key, nil, s.rowsMax(), ask}
}

func rowOfEntry(entry *quoralv1.ScanEntry) Row {
	return rowOf(string(entry.GetKey()), string(entry.GetSort()), entry.GetContext(), entry.GetSiblings()...)
}

func (p *pager[T]) next(ctx context.Context) (page[T], error) {
	got, err := call(lasting(ctx), p.cluster, request{key: p.key, reads: true}, func(ctx context.Context, to target) (page[T], error) {
		return p.ask(ctx, to.node, p.cursor, uint64(min(p.wanted, pageRowsMax)))
	})
	if p.cursor, p.wanted = got.cursor, p.wanted-len(got.rows); len(got.cursor) == 0 {
		p.wanted = 0
	}
	return got, err
}

// rows yields only refusal, the error about the caller's arguments, if there is one. Each loop begins anew.
func (p pager[T]) rows(ctx context.Context, refusal error) iter.Seq2[T, error] {
	return func(yield func(T, error) bool) {
		err := refusal
		for pages := p; err == nil && pages.wanted > 0; {
			var got page[T]
			got, err = pages.next(ctx)
			for _, row := range got.rows {
				if !yield(row, nil) {
					return
				}
			}
		}
		if err != nil {
			yield(*new(T), err)
		}
	}
}

// Count reads the rows that [Keyspace.Scan] would yield with the same arguments, and returns their number. It asks no
// fallbacks, because a number can't say that rows may be missing.
func (k *Keyspace) Count(ctx context.Context, key string, options ...Option) (count int, err error) {
	s, err := parse("Count", options, "Prefix", "Range", "Limit", "Reverse", "R", "Strict")
	s.isStrict = true
	return countRows(k.pages(key, s).rows(ctx, err))
}

func countRows[T any](rows iter.Seq2[T, error]) (count int, _ error) {
	for _, err := range rows {
		if err != nil {
			return count, err
		}
		count++
	}
	return count, nil
}

// DeleteAll deletes the rows of a partition key, and returns their number. It is not atomic, and can be run again after
// an error, which is [ErrUnknownOutcome] once a row may have changed. A write between its scan and its delete survives,
// except in an lww keyspace. Option: [Prefix].
func (k *Keyspace) DeleteAll(ctx context.Context, key string, options ...Option) (int, error) {
	return k.changeAll(ctx, "DeleteAll", key, options, func(policy Policy, row Row) []Item {
		if policy == CAS {
			return []Item{Delete(key, Sort(row.Sort), IfStamp(row.Siblings[0].Stamp))}
		}
		return []Item{Delete(key, Sort(row.Sort), Replacing(row.Context))}
	})
}

// ExpireAll gives the rows of a partition key a time to live, and returns their number. It fails like
// [Keyspace.DeleteAll]. Except in a cas keyspace it puts the values again, so in an lww keyspace it overwrites a
// write or a delete that comes between its scan and its put. Option: [Prefix].
func (k *Keyspace) ExpireAll(ctx context.Context, key string, ttl time.Duration, options ...Option) (int, error) {
	if err := Touch(key, TTL(ttl)).err; err != nil {
		return 0, err
	}
	return k.changeAll(ctx, "ExpireAll", key, options, func(policy Policy, row Row) (items []Item) {
		if policy == CAS {
			return []Item{Touch(key, Sort(row.Sort), TTL(ttl))}
		}
		for _, value := range row.Values() {
			items = append(items, Put(key, value, Sort(row.Sort), TTL(ttl)))
		}
		items[len(items)-1].context = row.Context
		return items
	})
}

// changeAll sends the last item of a row only after its others have succeeded, because that one replaces the old values.
func (k *Keyspace) changeAll(ctx context.Context, call, key string, options []Option, change func(Policy, Row) []Item) (int, error) {
	s, err := parse(call, options, "Prefix")
	if err != nil {
		return 0, err
	}
	if key == "" {
		return 0, invalid("%s needs a partition key: an empty one would mean the whole keyspace", call)
	}
	s.isStrict = true
	ctx = lasting(ctx)
	count, changed := 0, false
	// send counts the items that were applied. A failed condition is no error.
	send := func(items []Item) (applied int) {
		for len(items) > 0 && err == nil {
			end := 0
			for bytes := 0; end < min(len(items), changeItems) && bytes < changeBytes; end++ {
				bytes += items[end].bytes()
			}
			var outcomes []Outcome
			outcomes, err = k.send(ctx, items[:end])
			for _, outcome := range outcomes {
				changed = changed || outcome.Err == nil || errors.Is(outcome.Err, ErrUnknownOutcome)
				if outcome.Err == nil {
					applied++
				} else if err == nil && !errors.Is(outcome.Err, ErrCondition) {
					err = outcome.Err
				}
			}
			items = items[end:]
		}
		return applied
	}
	for pages := k.pages(key, s); err == nil && pages.wanted > 0; {
		var got page[Row]
		var policy Policy
		if got, err = pages.next(ctx); len(got.rows) > 0 {
			policy, err = k.surePolicy(ctx, key)
		}
		var first, last []Item
		for _, row := range got.rows {
			if row.Found() {
				items := change(policy, row)
				first, last = append(first, items[:len(items)-1]...), append(last, items[len(items)-1])
			}
		}
		send(first)
		count += send(last)
	}
	if err != nil && changed && !errors.Is(err, ErrUnknownOutcome) {
		err = fmt.Errorf("%w: %s has ended halfway: %w", ErrUnknownOutcome, call, err)
	}
	return count, err
}
