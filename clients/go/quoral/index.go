// Creates, lists and drops the indexes of a keyspace.

package quoral

import (
	"context"
	"errors"
	"fmt"
	"unicode/utf8"

	"google.golang.org/grpc/status"

	quoralv1 "quoral/v1"
)

// Numbers makes an index whose terms are only numbers, ordered by their values. Otherwise strings, numbers and booleans
// are terms, ordered as text.
func Numbers() Option { return Option{"Numbers", func(s *settings) { s.numbers = true }} }

// PerKey makes an index whose queries need a [Key], and ask only the replicas of that key.
func PerKey() Option { return Option{"PerKey", func(s *settings) { s.perKey = true }} }

// Builds also asks each node how far it has built the indexes. This needs the right monitor.
func Builds() Option { return Option{"Builds", func(s *settings) { s.builds = true }} }

// CreateIndex declares an index on a field of JSON values, such as "contact.email", unless the keyspace has it. It fails
// if another index has the name. The nodes build it in the background, and until enough of them have finished, queries
// fail with [ErrUnavailable]. Options: [Numbers], [PerKey].
func (k *Keyspace) CreateIndex(ctx context.Context, name, field string, options ...Option) error {
	s, err := parse("CreateIndex", options, "Numbers", "PerKey")
	if err != nil {
		return err
	}
	if err := checkUTF8("the name or the field", name+" "+field); err != nil {
		return err
	}
	index := &quoralv1.IndexDefinition{Name: name, Field: field, Number: s.numbers, PerKey: s.perKey}
	_, err = call(ctx, k.cluster, request{}, func(ctx context.Context, to target) (any, error) {
		return quoralv1.NewIndexesClient(to.node).CreateIndex(ctx, &quoralv1.CreateIndexRequest{Keyspace: k.name, Index: index})
	})
	return err
}

// Indexes lists the indexes of the keyspace. Option: [Builds].
func (k *Keyspace) Indexes(ctx context.Context, options ...Option) ([]*quoralv1.IndexInfo, error) {
	s, err := parse("Indexes", options, "Builds")
	if err != nil {
		return nil, err
	}
	return call(ctx, k.cluster, request{reads: true}, func(ctx context.Context, to target) ([]*quoralv1.IndexInfo, error) {
		listed, err := quoralv1.NewIndexesClient(to.node).ListIndexes(ctx, &quoralv1.ListIndexesRequest{Keyspace: k.name, Builds: s.builds})
		return listed.GetIndexes(), err
	})
}

// DropIndex removes an index, or fails with [ErrNoIndex]. The rows stay.
func (k *Keyspace) DropIndex(ctx context.Context, name string) error {
	if err := checkUTF8("the name", name); err != nil {
		return err
	}
	_, err := call(ctx, k.cluster, request{once: true}, func(ctx context.Context, to target) (any, error) {
		return quoralv1.NewIndexesClient(to.node).DropIndex(ctx, &quoralv1.DropIndexRequest{Keyspace: k.name, Name: name})
	})
	return ifNoIndex(err)
}

// checkUTF8 refuses what gRPC can't send as text. Its own error would count as a failure of the node.
func checkUTF8(name, text string) error {
	if !utf8.ValidString(text) {
		return invalid("%s is not UTF-8", name)
	}
	return nil
}

// ifNoIndex replaces [ErrNoKeyspace], because a node has one code for both.
func ifNoIndex(err error) error {
	var cause interface{ GRPCStatus() *status.Status }
	if errors.Is(err, ErrNoKeyspace) && errors.As(err, &cause) {
		return fmt.Errorf("%w: %w", ErrNoIndex, cause.GRPCStatus().Err())
	}
	return err
}
