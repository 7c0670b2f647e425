package config

import (
	"fmt"
	"math"
	"math/big"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"
)

// Duration is a time.Duration written as 1500ms or 30s.
type Duration time.Duration

// Auto marks a Duration that is derived from other settings. Only some keys allow it.
const Auto Duration = math.MinInt64

// String returns the shortest form of d: 1m, not 1m0s.
func (d Duration) String() string {
	if d == Auto {
		return "auto"
	}
	s := time.Duration(d).String()
	if strings.HasSuffix(s, "m0s") {
		s = s[:len(s)-len("0s")]
	}
	if strings.HasSuffix(s, "h0m") {
		s = s[:len(s)-len("0m")]
	}
	return s
}

// MarshalText implements encoding.TextMarshaler using String.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText parses "auto", or numbers with units such as 1500ms, "30 s" or 1d12h. A number
// without a unit means seconds, unless it is so large that it could mean milliseconds.
func (d *Duration) UnmarshalText(text []byte) error { return d.parse(string(text), Auto.bareLimit()) }

// bareLimit returns the smallest number that needs a unit, for a key whose default is d.
func (d Duration) bareLimit() float64 {
	if d <= 0 {
		return 500
	}
	return min(100*time.Duration(d).Seconds(), 10000)
}

// likelyMilliseconds gives, by the last name of a key, the smallest number without a unit that was
// probably meant as milliseconds. Numbers below bareLimit were released as seconds, so they only warn.
var likelyMilliseconds = map[string]float64{
	"acknowledge_timeout": 50, "max_unreplicated": 50, "max_wait": 100, "fail_fast_after": 100, "fence_timeout": 100,
}

// warnBareDuration warns if d, which was written without a unit, is surprisingly long.
func (ld *loader) warnBareDuration(key string, d Duration) {
	limit, ok := likelyMilliseconds[key[strings.LastIndexByte(key, '.')+1:]]
	if key == "sentinel.timeout" { // unlike drain.timeout
		limit, ok = 50, true
	}
	if n := time.Duration(d).Seconds(); ok && n >= limit {
		ld.warn(key, fmt.Sprintf("%[1]v has no unit and means %[1]v seconds; write %[1]vms for milliseconds, or %[1]vs", n))
	}
}

var durationUnits = map[time.Duration][]string{
	time.Microsecond:   {"us", "µs", "usec"},
	time.Millisecond:   {"ms", "msec", "msecs", "millis", "millisecond", "milliseconds"},
	time.Second:        {"s", "sec", "secs", "second", "seconds"},
	time.Minute:        {"m", "min", "mins", "minute", "minutes"},
	time.Hour:          {"h", "hr", "hrs", "hour", "hours"},
	24 * time.Hour:     {"d", "day", "days"},
	7 * 24 * time.Hour: {"w", "week", "weeks"},
}

// quantity matches a number and its unit at the start of a text.
var quantity = regexp.MustCompile(`^(` + numberPattern + `)[\s\p{Z}]*(\pL*)[\s\p{Z}]*`)

func (d *Duration) parse(text string, bareLimit float64) error {
	rest := strings.ToLower(text)
	if rest == "auto" {
		*d = Auto
		return nil
	}
	if v, err := time.ParseDuration(rest); err == nil {
		*d = Duration(v)
		return nil
	}
	if n, ok := parseNumber(rest); ok {
		if seconds, _ := n.Float64(); seconds >= bareLimit {
			return fmt.Errorf("%q needs a unit, because it could mean milliseconds or seconds; add ms or s", text)
		}
		rest += "s"
	}
	total := new(big.Rat)
	for first := true; first || rest != ""; first = false {
		n, name, ok := cutQuantity(&rest)
		var unit time.Duration
		for u, names := range durationUnits {
			if slices.Contains(names, name) {
				unit = u
			}
		}
		if !ok || unit == 0 {
			return fmt.Errorf("%q is not a duration; write a number with a unit, like 30s or 1500ms", text)
		}
		total.Add(total, n.Mul(n, big.NewRat(int64(unit), 1)))
	}
	return setRounded(d, total, text)
}

// cutQuantity removes a number and its unit from the start of text.
func cutQuantity(text *string) (n *big.Rat, unit string, ok bool) {
	m := quantity.FindStringSubmatch(*text)
	if m == nil {
		return nil, "", false
	}
	*text = (*text)[len(m[0]):]
	n, ok = parseNumber(m[1])
	return n, m[2], ok
}

// setRounded sets v to n, rounded down. text is what n was parsed from.
func setRounded[T ~int64](v *T, n *big.Rat, text string) error {
	rounded := new(big.Int).Quo(n.Num(), n.Denom())
	if !rounded.IsInt64() {
		return fmt.Errorf("%q is too large; write a smaller value", text)
	}
	*v = T(rounded.Int64())
	return nil
}

// Replicas is the number of replicas that must acknowledge a write. It is written as master, all or
// a number.
type Replicas int

// With AckMaster the master's reply is sufficient. With AckAll, all replicas of the master must
// acknowledge, and there must be at least one.
const (
	AckMaster Replicas = 0
	AckAll    Replicas = -1
)

// String returns the form used in the configuration.
func (r Replicas) String() string {
	switch r {
	case AckMaster:
		return "master"
	case AckAll:
		return "all"
	}
	return strconv.Itoa(int(r))
}

// MarshalText implements encoding.TextMarshaler using String.
func (r Replicas) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText parses master, all or a number from 1 to 100.
func (r *Replicas) UnmarshalText(text []byte) error {
	switch word, _ := matchWord(string(text), "master", "none", "0", "all"); word {
	case "master", "none", "0":
		*r = AckMaster
		return nil
	case "all":
		*r = AckAll
		return nil
	}
	n, err := strconv.Atoi(string(text))
	if err != nil || n < 1 || n > 100 {
		return fmt.Errorf("%q is invalid; write master, all, or a number of replicas from 1 to 100", text)
	}
	*r = Replicas(n)
	return nil
}

// Size is a number of bytes written as 64KiB or 1MB.
type Size int64

type namedSize struct {
	name  string
	bytes Size
}

// sizeUnits is sorted largest first, so that String finds the shortest form.
var sizeUnits = []namedSize{
	{"TiB", 1 << 40}, {"TB", 1e12},
	{"GiB", 1 << 30}, {"GB", 1e9},
	{"MiB", 1 << 20}, {"MB", 1e6},
	{"KiB", 1 << 10}, {"KB", 1e3}, {"kB", 1e3},
	{"B", 1}, {"", 1},
}

// String formats s in the largest unit that divides it evenly.
func (s Size) String() string {
	for _, u := range sizeUnits {
		if s != 0 && s%u.bytes == 0 {
			return strconv.FormatInt(int64(s/u.bytes), 10) + u.name
		}
	}
	return "0"
}

// MarshalText implements encoding.TextMarshaler using String.
func (s Size) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText parses a number with an optional unit. As in redis.conf and Kubernetes, k, m, g and
// t are powers of 1000, and kb, Ki and KiB and the like are powers of 1024, in any letter case.
// The exceptions are kB, KB, MB, GB and TB, which are powers of 1000 as in SI.
func (s *Size) UnmarshalText(text []byte) error {
	rest := string(text)
	n, name, ok := cutQuantity(&rest)
	unit := sizeUnit(name)
	if !ok || rest != "" || unit == 0 || unit == 1 && !n.IsInt() {
		return fmt.Errorf("%q is not a size; write a number without thousands separators and a unit, like 256mb, 256Mi or 1.5GiB", text)
	}
	return setRounded(s, n.Mul(n, big.NewRat(int64(unit), 1)), string(text))
}

// sizeUnit returns the number of bytes in a unit, or 0 if it is unknown.
func sizeUnit(name string) Size {
	lower := strings.ToLower(name)
	if lower == "b" || lower == "byte" || lower == "bytes" {
		return 1
	}
	if name != "" && !slices.ContainsFunc(sizeUnits, func(u namedSize) bool { return u.name == name }) {
		switch prefix := strings.ToUpper(name[:1]); lower[1:] {
		case "":
			name = prefix + "B"
		case "b", "i", "ib":
			name = prefix + "iB"
		}
	}
	if i := slices.IndexFunc(sizeUnits, func(u namedSize) bool { return u.name == name }); i >= 0 {
		return sizeUnits[i].bytes
	}
	return 0
}
