// Queries find rows through an index.

package quoral

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"iter"

	quoralv1 "quoral/v1"
)

// A Term is what the field of an index holds. Any number can also be given as its decimal text.
type Term interface {
	string | int | int32 | int64 | uint | uint32 | uint64 | float64
}

// A QueryRow is a row with one of its terms. A key comes once for each term.
type QueryRow struct {
	Row
	// Term is spelled as a value has it, without quotes and escapes.
	Term string
	_    struct{}
}

// A QueryPage is one answer to a query. It may have no rows, even if more pages follow.
type QueryPage struct {
	Rows []QueryRow
	// Cursor is for [After], in a query with the same key, conditions and direction. It is empty if no rows are left.
	Cursor []byte
	_      struct{}
}

// Key is the partition key of a query. Only an index [PerKey] takes one, and needs it.
func Key(key string) Option { return Option{"Key", func(s *settings) { s.key = key }} }

// Equal lets a query find only this term.
func Equal[T Term](term T) Option { return Option{"Equal", func(s *settings) { s.equal = term }} }

// Start lets a query find only this term and greater ones.
func Start[T Term](term T) Option { return Option{"Start", func(s *settings) { s.first = term }} }

// End lets a query find only terms that are less than this one.
func End[T Term](term T) Option { return Option{"End", func(s *settings) { s.beyond = term }} }

// Query yields the rows whose terms meet all conditions, in the order of these terms. An error is the last thing that it
// yields. Options: [Equal], [Prefix], [Start], [End], [Key], [Limit], [Reverse], [After], [R].
func (k *Keyspace) Query(ctx context.Context, index string, options ...Option) iter.Seq2[QueryRow, error] {
	pages, refusal := k.queryPages(index, options)
	return func(yield func(QueryRow, error) bool) {
		pages.rows(ctx, refusal)(func(row QueryRow, err error) bool { return yield(row, ifNoIndex(err)) })
	}
}

// QueryPages is like [Keyspace.Query], but yields pages, whose cursors let a later query go on.
func (k *Keyspace) QueryPages(ctx context.Context, index string, options ...Option) iter.Seq2[QueryPage, error] {
	return func(yield func(QueryPage, error) bool) {
		pages, err := k.queryPages(index, options)
		for err == nil && pages.wanted > 0 {
			var got page[QueryRow]
			if got, err = pages.next(ctx); err == nil && !yield(QueryPage{Rows: got.rows, Cursor: pages.cursor}, nil) {
				return
			}
		}
		if err != nil {
			yield(QueryPage{}, ifNoIndex(err))
		}
	}
}

// CountQuery reads the rows that [Keyspace.Query] would yield with the same arguments, and returns their number.
func (k *Keyspace) CountQuery(ctx context.Context, index string, options ...Option) (int, error) {
	return countRows(k.Query(ctx, index, options...))
}

func (k *Keyspace) queryPages(index string, options []Option) (pager[QueryRow], error) {
	s, err := parse("Query", options, "Equal", "Prefix", "Start", "End", "Key", "Limit", "Reverse", "After", "R")
	text := func(name string, term any) *string {
		if term == nil {
			return nil
		}
		spelled, problem := spell(name, term)
		err = cmp.Or(err, problem)
		return &spelled
	}
	var prefix *string
	if s.prefix != "" {
		prefix = text("Prefix", s.prefix)
	}
	equal, start, end := text("Equal", s.equal), text("Start", s.first), text("End", s.beyond)
	ask := func(ctx context.Context, to *node, cursor []byte, limit uint64) (page[QueryRow], error) {
		query := &quoralv1.QueryRequest{Keyspace: k.name, Key: []byte(s.key), Cursor: cursor, Limit: limit, TimeoutMs: nodeTimeout(ctx),
			Index: index, Eq: equal, Prefix: prefix, Start: start, End: end, Reverse: s.reverse}
		if name, number := s.r.wire(); name != 0 {
			query.Answers = &quoralv1.QueryRequest_RLevel{RLevel: name}
		} else if number != 0 {
			query.Answers = &quoralv1.QueryRequest_R{R: number}
		}
		answer, err := quoralv1.NewIndexesClient(to).Query(ctx, query)
		var rows []QueryRow
		for _, row := range answer.GetRows() {
			rows = append(rows, QueryRow{Row: rowOfEntry(row.Entry), Term: row.Term})
		}
		return page[QueryRow]{rows: rows, cursor: answer.GetCursor()}, err
	}
	return pager[QueryRow]{k.cluster, s.key, s.cursor, s.rowsMax(), ask}, cmp.Or(err, checkUTF8("the index", index))
}

// spell writes a float64 as encoding/json does, because an index of text compares the spelling.
func spell(name string, term any) (string, error) {
	if number, ok := term.(float64); ok {
		spelled, err := json.Marshal(number)
		if err != nil {
			return "", invalid("%s is %v, must be a finite number", name, number)
		}
		return string(spelled), nil
	}
	spelled := fmt.Sprint(term)
	return spelled, checkUTF8(name, spelled)
}
