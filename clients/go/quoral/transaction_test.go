// Tests of transactions that the conformance suite can't reach: held keys, and items in the wrong call.

package quoral

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/grpc/codes"
	"google.golang.org/protobuf/proto"

	quoralv1 "quoral/v1"
)

func TestATransactionIsSentAgainAfterAHeldKey(t *testing.T) {
	held := statusOf(codes.Unavailable, "", no)
	var ids []string
	k := mocked(t, func(_ context.Context, _ string, read func(any)) (proto.Message, error) {
		var transaction quoralv1.TransactRequest
		read(&transaction)
		if ids = append(ids, string(transaction.RequestId)); len(ids) == 1 {
			return nil, held
		}
		return &quoralv1.TransactResponse{Results: []*quoralv1.TransactResult{{Failed: true}}}, nil
	})
	_, err := k.Transact(t.Context(), Add("key", -1, Min(0)))
	expect(t, err, ErrCondition)
	if len(ids) != 2 || ids[0] != ids[1] {
		t.Errorf("the ids were %q, must be the same one twice", ids)
	}
}

func TestARefusalNamesTheItemsThatWereNotJudged(t *testing.T) {
	k := mocked(t, func(_ context.Context, _ string, read func(any)) (proto.Message, error) {
		read(&quoralv1.TransactRequest{})
		return &quoralv1.TransactResponse{Results: []*quoralv1.TransactResult{{Unjudged: true}, {}, {Failed: true}}}, nil
	})
	outcome, err := k.TryTransact(t.Context(), Check("a", IfAbsent()), Check("b", IfAbsent()), Check("c", IfAbsent()))
	if err != nil || outcome.Applied() || !slices.Equal(outcome.Failed(), []int{2}) || !slices.Equal(outcome.Unjudged(), []int{0}) {
		t.Errorf("failed %v and unjudged %v with the error %v, must be [2] and [0]", outcome.Failed(), outcome.Unjudged(), err)
	}
}

func TestAnItemInTheWrongCallIsRefused(t *testing.T) {
	k := mocked(t, nil)
	for _, item := range []Item{Get("key"), Touch("key"), Put("key", nil, W(1))} {
		_, err := k.Transact(t.Context(), item)
		expect(t, err, ErrInvalid)
	}
	for _, item := range []Item{Check("key", IfAbsent()), Put("key", nil).In("other")} {
		_, err := k.Batch(t.Context(), item)
		expect(t, err, ErrInvalid)
		_, err = k.TransactGet(t.Context(), item)
		expect(t, err, ErrInvalid)
	}
}
