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

// Auto is for a Duration that follows from something else, where that is allowed.
const Auto Duration = math.MinInt64

// String is the shortest way to write d: 1m, not 1m0s.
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

// MarshalText is String, for YAML and JSON.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

// UnmarshalText reads a number with its unit; 0 needs none.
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

// Replicas is how many have to confirm a write: master, all or a number.
type Replicas int

// The answer of the master is enough; all that follow it, one at least, have to confirm.
const (
	ByMaster Replicas = 0
	ByAll    Replicas = -1
)

// String is how it is written.
func (r Replicas) String() string {
	switch r {
	case ByMaster:
		return "master"
	case ByAll:
		return "all"
	}
	return strconv.Itoa(int(r))
}

// MarshalText is String, for YAML and JSON.
func (r Replicas) MarshalText() ([]byte, error) { return []byte(r.String()), nil }

// UnmarshalText reads master, all or a number from 1 to 100.
func (r *Replicas) UnmarshalText(text []byte) error {
	switch string(text) {
	case "master":
		*r = ByMaster
		return nil
	case "all":
		*r = ByAll
		return nil
	}
	n, err := strconv.Atoi(string(text))
	if err != nil || n < 1 || n > 100 {
		return fmt.Errorf("%q is not master, all or a number of replicas from 1 to 100", text)
	}
	*r = Replicas(n)
	return nil
}

// Size is a number of bytes written as 64KiB or 1MB.
type Size int64

// Largest first, so that String finds the shortest form. Redis' own 1mb and
// 1m are not here: there one is 1048576 and the other 1000000 bytes, and a
// reader should not have to know which.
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

// String writes s exactly, in the largest unit that leaves no fraction.
func (s Size) String() string {
	for _, u := range sizeUnits {
		if s != 0 && s%u.bytes == 0 {
			return strconv.FormatInt(int64(s/u.bytes), 10) + u.name
		}
	}
	return "0"
}

// MarshalText is String, for YAML and JSON.
func (s Size) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// UnmarshalText reads a whole number of bytes, or of a unit: KB, MB, GB, TB
// count in thousands, KiB, MiB, GiB, TiB in 1024s.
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
	return fmt.Errorf("%q is not a size; write a number of bytes, or one with KB, MB, GB (thousands) or KiB, MiB, GiB (1024s)", text)
}
