package quoral

import (
	"context"
	"errors"
	"fmt"

	"google.golang.org/grpc/codes"
	"google.golang.org/grpc/status"

	quoralv1 "quoral/v1"
)

// Test for these errors with [errors.Is]. An error also wraps its gRPC status, and the error of a context that has ended.
var (
	// ErrUnknownOutcome says that the write may have been applied, or may still be. After any other error it was not.
	ErrUnknownOutcome = errors.New("quoral: the write may have been applied")
	// ErrUnavailable says that too few nodes have answered in time, that they are overloaded, or that no certificate is trusted.
	// A transaction also returns it if others have held one of its keys for too long.
	ErrUnavailable = errors.New("quoral: unavailable")
	// ErrInvalid says that an argument breaks a rule or a limit.
	ErrInvalid = errors.New("quoral: invalid argument")
	// ErrUnauthenticated says that the token is missing, wrong, revoked or expired.
	ErrUnauthenticated = errors.New("quoral: not logged in")
	// ErrDenied says that the user lacks a right.
	ErrDenied = errors.New("quoral: permission denied")
	// ErrNoKeyspace says that the keyspace does not exist. An absent key is no error.
	ErrNoKeyspace = errors.New("quoral: no such keyspace")
	// ErrNoIndex says that the index of a query or a drop does not exist, or that its keyspace does not.
	ErrNoIndex = errors.New("quoral: no such index")
	// ErrCondition matches each [ConditionError] and [TransactionRefusedError].
	ErrCondition = errors.New("quoral: the condition does not hold")
	// ErrConflict says that one value was asked for, but the key has several.
	ErrConflict = errors.New("quoral: the key has several values")
	// ErrGap says that the changes after a cursor are no longer known. Discard your copy, and watch [FromStart].
	ErrGap = errors.New("quoral: the feed has a gap")
	// ErrLockLost says that somebody else may hold the lock.
	ErrLockLost = errors.New("quoral: the lock is lost")
	// ErrClosed says that the client was closed.
	ErrClosed = errors.New("quoral: the client is closed")
)

var errorOfCode = map[codes.Code]error{
	codes.Unavailable:       ErrUnavailable,
	codes.DeadlineExceeded:  ErrUnavailable,
	codes.ResourceExhausted: ErrUnavailable,
	codes.InvalidArgument:   ErrInvalid,
	codes.Unauthenticated:   ErrUnauthenticated,
	codes.PermissionDenied:  ErrDenied,
	codes.NotFound:          ErrNoKeyspace,
	codes.OutOfRange:        ErrGap,
}

// A ConditionError says that a write has changed nothing, and never will, because its condition did not hold.
type ConditionError struct {
	// Current is what the key holds, or nil if it is absent.
	Current *Sibling
	// Number is the number that the key holds, after an Add.
	Number int64
}

func (e *ConditionError) Error() string {
	if e.Current == nil {
		return ErrCondition.Error() + ": the key has no value"
	}
	return fmt.Sprintf("%v: the value has the stamp %d", ErrCondition, e.Current.Stamp)
}

// Unwrap returns [ErrCondition].
func (e *ConditionError) Unwrap() error { return ErrCondition }

func invalid(format string, arguments ...any) error {
	return fmt.Errorf("%w: %w", ErrInvalid, fmt.Errorf(format, arguments...))
}

// explain adds to the status of a request its kind, and what has interrupted it.
func (c *Cluster) explain(ctx context.Context, err error) error {
	if err == nil {
		return nil
	}
	if cause := c.interruption(ctx); cause != nil && anotherNodeMayHelp(err) {
		err = fmt.Errorf("%w: %w", cause, err)
	}
	return withKind(err)
}

func withKind(err error) error {
	kind := errorOfCode[status.Code(err)]
	if mayBeApplied(err) {
		kind = ErrUnknownOutcome
	}
	if kind == nil {
		return fmt.Errorf("quoral: %w", err)
	}
	return fmt.Errorf("%w: %w", kind, err)
}

// withApplied returns the status with a Failure that says whether the request may have been applied.
func withApplied(err error, maybe bool) error {
	failure := Detail(err)
	applied := quoralv1.Applied_NO
	if maybe {
		applied = quoralv1.Applied_MAYBE
	}
	if failure.Applied == applied && isFromNode(err) {
		return err
	}
	failure.Applied = applied
	return statusOf(status.Code(err), status.Convert(err).Message(), failure)
}

func statusOf(code codes.Code, message string, failure *quoralv1.Failure) error {
	detailed, err := status.New(code, message).WithDetails(failure)
	if err != nil {
		return err
	}
	return detailed.Err()
}

// Detail returns what a node says about a gRPC error. Errors that don't come from a node, such as a broken connection,
// have no detail. Then the write may have been applied.
func Detail(err error) *quoralv1.Failure {
	if failure := detail[*quoralv1.Failure](err); failure != nil {
		return failure
	}
	return &quoralv1.Failure{Applied: quoralv1.Applied_MAYBE}
}

func detail[T any](err error) (none T) {
	for _, detail := range status.Convert(err).Details() {
		if found, ok := detail.(T); ok {
			return found
		}
	}
	return none
}
