package command

import (
	"strings"

	"holdfast/resp"
)

// Encode returns a multibulk request with the given arguments.
func Encode(words ...string) []byte {
	return resp.AppendRequest(nil, words...)
}

// Is reports whether an argument equals lower, ignoring case.
func Is(word []byte, lower string) bool {
	return len(word) == len(lower) && strings.EqualFold(string(word), lower)
}

// IsOption is like Is, but for options, which Redis compares as NUL-terminated C strings. Command
// and subcommand names are compared in full.
func IsOption(word []byte, lower string) bool {
	if len(word) > len(lower) && word[len(lower)] == 0 {
		word = word[:len(lower)]
	}
	return Is(word, lower)
}

// Lower returns word in lower case, the form used by the tables in this package.
func Lower(word []byte) string { return strings.ToLower(string(word)) }

// maxNameLen is at least the length of every known command name.
const maxNameLen = 32

// appendLower appends word to dst in lower case. Like the server, it converts only ASCII letters.
func appendLower(dst, word []byte) []byte {
	for _, c := range word {
		if 'A' <= c && c <= 'Z' {
			c |= 0x20
		}
		dst = append(dst, c)
	}
	return dst
}
