// Package plural puts the nouns of messages into the singular or plural.
package plural

import (
	"fmt"
	"strings"
)

// Noun returns a regular English noun in the form that follows the number n.
func Noun[N int | int64 | uint64](n N, noun string) string {
	if n == 1 {
		return noun
	}
	if stem, ok := strings.CutSuffix(noun, "y"); ok && strings.TrimRight(stem, "aeou") == stem {
		return stem + "ies"
	}
	return noun + "s"
}

// Count returns n followed by noun: "1 reply", "2 replies".
func Count[N int | int64 | uint64](n N, noun string) string {
	return fmt.Sprint(n, " ", Noun(n, noun))
}
