package resp

// quoteState is the quoting state within an inline request, following sdssplitargs in Redis.
type quoteState uint8

const (
	betweenArgs       quoteState = iota // in the white space around arguments
	unquoted                            // in an argument, outside of quotes
	inDoubleQuotes                      // in "..."
	afterDoubleEscape                   // after a \ in "..."
	inSingleQuotes                      // in '...'
	afterSingleEscape                   // after a \ in '...'
	afterClosingQuote                   // after a closing quote; white space must follow
	invalidQuoting                      // something other than white space followed a closing quote
	afterNUL                            // after a NUL byte; an LF no longer ends the line
)

// next returns the state after c, which is never the LF that ends the line.
func (q quoteState) next(c byte) quoteState {
	if c == 0 || q == afterNUL {
		return afterNUL
	}
	switch q {
	case betweenArgs, unquoted:
		switch {
		case c == '"':
			return inDoubleQuotes
		case c == '\'':
			return inSingleQuotes
		case q == betweenArgs && isSpace(c), endsUnquoted(c):
			return betweenArgs
		}
		return unquoted
	case inDoubleQuotes:
		switch c {
		case '"':
			return afterClosingQuote
		case '\\':
			return afterDoubleEscape
		}
		return inDoubleQuotes
	case afterDoubleEscape: // also covers \x41, because hex digits are neither quotes nor escapes
		return inDoubleQuotes
	case inSingleQuotes, afterSingleEscape:
		switch {
		case c == '\\':
			return afterSingleEscape
		case c == '\'' && q == inSingleQuotes:
			return afterClosingQuote
		}
		return inSingleQuotes
	case afterClosingQuote:
		if isSpace(c) {
			return betweenArgs
		}
	}
	return invalidQuoting
}

// unbalanced reports whether ending the line in this state is a quoting error.
func (q quoteState) unbalanced() bool {
	return q != betweenArgs && q != unquoted && q != afterClosingQuote
}

// isSpace matches isspace in the C locale.
func isSpace(c byte) bool { return c == ' ' || c >= '\t' && c <= '\r' }

// endsUnquoted reports whether c ends an unquoted argument. Unlike isSpace, it excludes vertical
// tab and form feed, which become part of the argument they follow.
func endsUnquoted(c byte) bool { return c == ' ' || c == '\t' || c == '\r' || c == '\n' || c == 0 }

// splitLine appends the arguments of an inline request's line to dst.
func splitLine(dst [][]byte, line []byte) [][]byte {
	for arg, next := nextWord(line, 0); arg != nil; arg, next = nextWord(line, next) {
		dst = append(dst, arg)
	}
	return dst
}

// nextWord returns the next argument in line[i:], or nil if there is none.
func nextWord(line []byte, i int) (arg []byte, next int) {
	for i < len(line) && isSpace(line[i]) {
		i++
	}
	if i == len(line) || line[i] == 0 {
		return nil, i
	}
	return readWord(line, i)
}

// readWord reads the argument that starts at line[i], following sdssplitargs: "..." supports
// escapes, '...' supports only \', and a closing quote ends the argument. next is the offset at
// which to look for the following argument. arg is nil if the quotes are unbalanced.
func readWord(line []byte, i int) (arg []byte, next int) {
	w := wordBuilder{line: line, from: i, to: i}
	var quote byte
	for ; i < len(line); i++ {
		c := line[i]
		rest := line[i+1:]
		switch {
		case quote == 0 && endsUnquoted(c):
			return w.bytes(), i
		case quote == 0 && (c == '"' || c == '\''):
			quote = c
		case quote == 0:
			w.appendAt(i)
		case c == quote:
			if len(rest) > 0 && !isSpace(rest[0]) {
				return nil, 0
			}
			return w.bytes(), i + 1
		case c == '\\' && quote == '"' && len(rest) >= 3 && rest[0] == 'x' && isHex(rest[1]) && isHex(rest[2]):
			w.appendByte(unhex(rest[1])<<4 | unhex(rest[2]))
			i += 3
		case c == '\\' && quote == '"' && len(rest) >= 1:
			i++
			w.appendEscaped(i)
		case c == '\\' && quote == '\'' && len(rest) >= 1 && rest[0] == '\'':
			i++
			w.appendAt(i)
		default:
			w.appendAt(i)
		}
	}
	if quote != 0 {
		return nil, 0
	}
	return w.bytes(), i
}

// wordBuilder accumulates one argument. It aliases the line as long as the argument's bytes are
// contiguous there, and switches to a copy otherwise.
type wordBuilder struct {
	line     []byte
	from, to int
	copied   []byte
}

// appendAt appends line[i].
func (w *wordBuilder) appendAt(i int) {
	switch {
	case w.copied != nil:
		w.copied = append(w.copied, w.line[i])
	case w.from == w.to:
		w.from, w.to = i, i+1
	case w.to == i:
		w.to++
	default:
		w.appendByte(w.line[i])
	}
}

// appendByte appends c, switching to a copy if necessary.
func (w *wordBuilder) appendByte(c byte) {
	if w.copied == nil {
		w.copied = append([]byte(nil), w.line[w.from:w.to]...)
	}
	w.copied = append(w.copied, c)
}

// appendEscaped appends the byte that line[i] represents after a backslash in "...".
func (w *wordBuilder) appendEscaped(i int) {
	switch w.line[i] {
	case 'n':
		w.appendByte('\n')
	case 'r':
		w.appendByte('\r')
	case 't':
		w.appendByte('\t')
	case 'b':
		w.appendByte('\b')
	case 'a':
		w.appendByte('\a')
	default:
		w.appendAt(i)
	}
}

func (w *wordBuilder) bytes() []byte {
	if w.copied != nil {
		return w.copied
	}
	return w.line[w.from:w.to:w.to]
}

func isHex(c byte) bool {
	return c >= '0' && c <= '9' || c|0x20 >= 'a' && c|0x20 <= 'f'
}

func unhex(c byte) byte {
	if c <= '9' {
		return c - '0'
	}
	return c | 0x20 - 'a' + 10
}
