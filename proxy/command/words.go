package command

import (
	"strings"

	"holdfast/resp"
)

// Encode returns a request made of words.
func Encode(words ...string) []byte {
	return resp.AppendRequest(nil, words...)
}

// Is reports whether a word of a command equals lower, ignoring case.
func Is(word []byte, lower string) bool {
	return len(word) == len(lower) && strings.EqualFold(string(word), lower)
}

// IsOption is Is for options, which Redis compares as C strings: a NUL ends them. (Names of
// commands and subcommands are compared in full.)
func IsOption(word []byte, lower string) bool {
	if len(word) > len(lower) && word[len(lower)] == 0 {
		word = word[:len(lower)]
	}
	return Is(word, lower)
}

// Lower returns a word in lower case, as in the tables of this package.
func Lower(word []byte) string { return strings.ToLower(string(word)) }

// maxNameLen has room for the names of all known commands.
const maxNameLen = 32

// appendLower appends a word in lower case (ASCII, as servers do).
func appendLower(dst, word []byte) []byte {
	for _, c := range word {
		if 'A' <= c && c <= 'Z' {
			c |= 0x20
		}
		dst = append(dst, c)
	}
	return dst
}
