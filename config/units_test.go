package config

import (
	"encoding/json"
	"math"
	"testing"
	"time"
)

func TestDurationParsesAndFormats(t *testing.T) {
	for text, want := range map[string]struct {
		value     time.Duration
		formatted string
	}{
		"1500ms": {1500 * time.Millisecond, "1.5s"},
		"30s":    {30 * time.Second, "30s"},
		"60s":    {time.Minute, "1m"},
		"90s":    {90 * time.Second, "1m30s"},
		"60m":    {time.Hour, "1h"},
		"1h10s":  {time.Hour + 10*time.Second, "1h0m10s"},
		"10m":    {10 * time.Minute, "10m"},
		"10h":    {10 * time.Hour, "10h"},
		"0":      {0, "0s"},
		"250us":  {250 * time.Microsecond, "250µs"},
	} {
		var d, reparsed Duration
		if err := d.UnmarshalText([]byte(text)); err != nil || time.Duration(d) != want.value || d.String() != want.formatted {
			t.Errorf("UnmarshalText(%s) = %v, formatted as %s, error %v", text, time.Duration(d), d, err)
		}
		if err := reparsed.UnmarshalText([]byte(want.formatted)); err != nil || reparsed != d {
			t.Errorf("UnmarshalText(%s) = %v, error %v", want.formatted, time.Duration(reparsed), err)
		}
	}
	for _, text := range []string{"", "500", "s", "1 x", "1,5s", "1s1", "-1", "9999999h", "1e99s"} {
		if d := Duration(7); d.UnmarshalText([]byte(text)) == nil || d != 7 {
			t.Errorf("UnmarshalText(%q) = %v, want an error and no change", text, d)
		}
	}
}

func TestSizeParsesAndFormats(t *testing.T) {
	for text, want := range map[string]struct {
		value     Size
		formatted string
	}{
		"0":                   {0, "0"},
		"1":                   {1, "1B"},
		"1000B":               {1000, "1KB"},
		"1001":                {1001, "1001B"},
		"1kB":                 {1000, "1KB"},
		"64KiB":               {64 << 10, "64KiB"},
		"65536":               {64 << 10, "64KiB"},
		"64 KiB":              {64 << 10, "64KiB"},
		"1MB":                 {1e6, "1MB"},
		"1MiB":                {1 << 20, "1MiB"},
		"1024MiB":             {1 << 30, "1GiB"},
		"3TB":                 {3e12, "3TB"},
		"8388607TiB":          {8388607 << 40, "8388607TiB"},
		"9223372036854775807": {math.MaxInt64, "9223372036854775807B"},
	} {
		var s, reparsed Size
		if err := s.UnmarshalText([]byte(text)); err != nil || s != want.value || s.String() != want.formatted {
			t.Errorf("UnmarshalText(%s) = %d, formatted as %s, error %v", text, int64(s), s, err)
		}
		if err := reparsed.UnmarshalText([]byte(want.formatted)); err != nil || reparsed != s {
			t.Errorf("UnmarshalText(%s) = %d, error %v", want.formatted, int64(reparsed), err)
		}
	}
	for _, text := range []string{"", "KiB", "1.5", "1,5GiB", "1.000MB", "-1", "+1", "1x", "1µ", "1mbit", "1iB", "1 K iB", "KiB1", "0x10", "8388608TiB", "9223372036854775808", "99999999999999999999KB"} {
		if s := Size(7); s.UnmarshalText([]byte(text)) == nil || s != 7 {
			t.Errorf("UnmarshalText(%q) = %v, want an error and no change", text, s)
		}
	}
}

func TestDurationAndSizeMarshalAsJSONStrings(t *testing.T) {
	text, err := json.Marshal(struct {
		D Duration
		S Size
	}{Duration(time.Minute), 64 << 10})
	if err != nil || string(text) != `{"D":"1m","S":"64KiB"}` {
		t.Errorf("json.Marshal = %s, %v; want both values as strings with units", text, err)
	}
}
