// Tests of scans that the conformance suite can't reach: answers of fallbacks.

package quoral

import (
	"context"
	"slices"
	"testing"

	"google.golang.org/protobuf/proto"

	quoralv1 "quoral/v1"
)

func TestAPageSaysThatItIsSloppyAndANumberAsksNoFallbacks(t *testing.T) {
	var strict []bool
	k := mocked(t, func(_ context.Context, _ string, read func(any)) (proto.Message, error) {
		var scan quoralv1.ScanRequest
		read(&scan)
		strict = append(strict, scan.Sloppy != nil && !*scan.Sloppy)
		return &quoralv1.ScanResponse{Sloppy: scan.Sloppy == nil}, nil
	})
	for page, err := range k.ScanPages(t.Context(), "cart") {
		if err != nil || !page.Sloppy {
			t.Errorf("the page is %v with the error %v, must be sloppy", page, err)
		}
	}
	if _, err := k.Count(t.Context(), "cart"); err != nil {
		t.Error(err)
	}
	if _, err := k.DeleteAll(t.Context(), "cart"); err != nil {
		t.Error(err)
	}
	if _, err := countRows(k.Scan(t.Context(), "cart", Strict())); err != nil {
		t.Error(err)
	}
	if !slices.Equal(strict, []bool{false, true, true, true}) {
		t.Errorf("the strict scans were %v, must be all but the first", strict)
	}
}
