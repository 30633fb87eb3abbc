package quoral

import (
	"math"
	"slices"
	"time"

	quoralv1 "quoral/v1"
)

// An Option changes one call. Each call names the options that it takes, and refuses others with [ErrInvalid].
type Option struct {
	name string
	set  func(*settings)
}

type settings struct {
	sort, prefix, start, end    string
	context, cursor             []byte
	ttl, wait                   *time.Duration
	r, w                        *Level
	min, max                    *int64
	limit                       *int
	condition                   *quoralv1.Precondition
	conditions                  int
	keepTTL, reverse, fromStart bool
	// isStrict keeps a scan from asking fallbacks.
	isStrict bool

	// Only for indexes.
	key                     string
	equal, first, beyond    any
	numbers, perKey, builds bool
}

// A Level is a number of replicas: 1, 2 and so on, [Quorum] or [All].
type Level int

// The levels that depend on the keyspace's number of replicas.
const (
	Quorum Level = math.MinInt32 + iota
	All
)

// Sort chooses a row of the partition key by its sort key.
func Sort(sort string) Option { return Option{"Sort", func(s *settings) { s.sort = sort }} }

// TTL is the time to live of the value, at least a millisecond. Without it, that of the keyspace counts.
func TTL(ttl time.Duration) Option { return Option{"TTL", func(s *settings) { s.ttl = &ttl }} }

// Replacing makes a write replace the values that were read together with this [Row.Context].
func Replacing(context []byte) Option {
	return Option{"Replacing", func(s *settings) { s.context = append([]byte{}, context...) }}
}

// R says how many replicas must answer a read.
func R(r Level) Option { return Option{"R", func(s *settings) { s.r = &r }} }

// W says how many replicas must acknowledge a write.
func W(w Level) Option { return Option{"W", func(s *settings) { s.w = &w }} }

// IfAbsent is the condition that the key has no value.
func IfAbsent() Option {
	return condition("IfAbsent", &quoralv1.Precondition{Kind: &quoralv1.Precondition_Absent{Absent: true}})
}

// IfStamp is the condition that the key's value has this stamp.
func IfStamp(stamp uint64) Option {
	return condition("IfStamp", &quoralv1.Precondition{Kind: &quoralv1.Precondition_Stamp{Stamp: stamp}})
}

// IfValue is the condition that the key has this value.
func IfValue(value []byte) Option {
	return condition("IfValue", &quoralv1.Precondition{Kind: &quoralv1.Precondition_Value{Value: value}})
}

func condition(name string, condition *quoralv1.Precondition) Option {
	return Option{name, func(s *settings) { s.condition, s.conditions = condition, s.conditions+1 }}
}

// KeepTTL lets the value of a put with a condition expire when the old one would have.
func KeepTTL() Option { return Option{"KeepTTL", func(s *settings) { s.keepTTL = true }} }

// Min is the condition that the sum of an Add is at least this.
func Min(least int64) Option { return Option{"Min", func(s *settings) { s.min = &least }} }

// Max is the condition that the sum of an Add is at most this.
func Max(most int64) Option { return Option{"Max", func(s *settings) { s.max = &most }} }

// Prefix chooses the rows whose sort keys begin with this, or in a query their terms.
func Prefix(prefix string) Option { return Option{"Prefix", func(s *settings) { s.prefix = prefix }} }

// Range chooses the sort keys from start up to, but without, end. An empty bound is none.
func Range(start, end string) Option {
	return Option{"Range", func(s *settings) { s.start, s.end = start, end }}
}

// Limit ends a scan or a query after this many rows.
func Limit(rows int) Option { return Option{"Limit", func(s *settings) { s.limit = &rows }} }

// Reverse goes from the last sort key or term to the first.
func Reverse() Option { return Option{"Reverse", func(s *settings) { s.reverse = true }} }

// Strict keeps a scan from asking fallbacks, even in a sloppy keyspace. It then fails if too few home replicas answer.
func Strict() Option { return Option{"Strict", func(s *settings) { s.isStrict = true }} }

// FromStart lets a watch bring all that is stored, too.
func FromStart() Option { return Option{"FromStart", func(s *settings) { s.fromStart = true }} }

// After lets a watch go on after the page with this [Page.Cursor]. Then FromStart does not count. A query
// takes a [QueryPage.Cursor].
func After(cursor []byte) Option {
	return Option{"After", func(s *settings) { s.cursor = append([]byte{}, cursor...) }}
}

// Wait says how long Lock waits for a lock that is held, and how long Watch waits for the end of an outage.
func Wait(wait time.Duration) Option { return Option{"Wait", func(s *settings) { s.wait = &wait }} }

// parse checks what a node can't see. The node checks the rest, such as sizes.
func parse(call string, options []Option, allowed ...string) (_ settings, err error) {
	if len(options) == 0 {
		// s is on the heap, so the most common calls end before it.
		return settings{}, nil
	}
	var s settings
	for _, option := range options {
		if !slices.Contains(allowed, option.name) {
			return s, invalid("%s does not take the option %q", call, option.name)
		}
		option.set(&s)
	}
	switch {
	case s.ttl != nil && *s.ttl < time.Millisecond:
		err = invalid("the ttl is %v, must be at least 1ms", *s.ttl)
	case s.wait != nil && *s.wait < 0:
		err = invalid("Wait is %v, must not be negative", *s.wait)
	case s.limit != nil && *s.limit < 0:
		err = invalid("Limit is %d, must not be negative", *s.limit)
	case !s.r.valid() || !s.w.valid():
		err = invalid("R and W must be Quorum, All, or from 1 to the keyspace's number of replicas")
	case s.conditions > 1:
		err = invalid("a write takes only one of IfAbsent, IfStamp and IfValue")
	case s.keepTTL && s.conditions == 0:
		err = invalid("KeepTTL needs one of IfAbsent, IfStamp and IfValue")
	case s.cursor != nil && len(s.cursor) == 0:
		// A file that was cut short would otherwise make the watch skip changes in silence.
		err = invalid("the cursor is empty, must be that of a page")
	}
	return s, err
}

func (s *settings) ttlMs() uint64 {
	if s.ttl == nil {
		return 0
	}
	return uint64(s.ttl.Milliseconds())
}

func (s *settings) rowsMax() int {
	if s.limit == nil {
		return math.MaxInt
	}
	return *s.limit
}

func (l *Level) valid() bool {
	return l == nil || *l == Quorum || *l == All || 0 < *l && *l <= math.MaxInt32
}

// wire returns a name or a number, or neither if no level is given.
func (l *Level) wire() (name quoralv1.Level, number uint32) {
	switch {
	case l == nil:
	case *l == Quorum:
		name = quoralv1.Level_QUORUM
	case *l == All:
		name = quoralv1.Level_ALL
	default:
		number = uint32(*l)
	}
	return name, number
}
