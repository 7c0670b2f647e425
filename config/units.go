package config

import (
	"errors"
	"fmt"
	"math"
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

// UnmarshalText parses "auto" or a number with a unit. 0 needs no unit.
func (d *Duration) UnmarshalText(text []byte) error {
	if string(text) == "auto" {
		*d = Auto
		return nil
	}
	v, err := time.ParseDuration(string(text))
	if err != nil {
		return fmt.Errorf("%q is not a duration; write a number with a unit, like 30s or 1500ms", text)
	}
	*d = Duration(v)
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
	switch string(text) {
	case "master":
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

// sizeUnits is sorted largest first, so that String finds the shortest form. The Redis forms 1mb
// (1048576 bytes) and 1m (1000000 bytes) are not supported, because they are easy to confuse.
var sizeUnits = []struct {
	name  string
	bytes Size
}{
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

// UnmarshalText parses an integer with an optional unit. KB, MB, GB and TB are powers of 1000; KiB,
// MiB, GiB and TiB are powers of 1024.
func (s *Size) UnmarshalText(text []byte) error {
	digits := strings.TrimRight(string(text), "BKMGTki ")
	name := strings.TrimSpace(string(text[len(digits):]))
	n, err := strconv.ParseUint(digits, 10, 64)
	for _, u := range sizeUnits {
		if u.name != name || err != nil && !errors.Is(err, strconv.ErrRange) {
			continue
		}
		if n > uint64(math.MaxInt64/u.bytes) {
			return fmt.Errorf("%q is too large", text)
		}
		*s = Size(n) * u.bytes
		return nil
	}
	return fmt.Errorf("%q is not a size; write a number of bytes, or use KB, MB, GB (powers of 1000) or KiB, MiB, GiB (powers of 1024)", text)
}
