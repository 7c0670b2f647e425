package resp

// quoteState is where in an inline request's line a byte stands, as far as
// sdssplitargs' quotes go.
type quoteState uint8

const (
	betweenArgs       quoteState = iota // in the white space around arguments
	unquoted                            // in an argument, outside of quotes
	inDoubleQuotes                      // in "..."
	afterDoubleEscape                   // after a \ in "..."
	inSingleQuotes                      // in '...'
	afterSingleEscape                   // after a \ in '...'
	afterClosingQuote                   // after a closing quote, which white space must follow
	invalidQuoting                      // something else followed it
	afterNUL                            // the line has no end any more
)

// next is where the byte after c stands. C is never the LF that ends the line.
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
	case afterDoubleEscape: // of \x41 too: its digits neither quote nor escape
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

// unbalanced says that the line must not end here.
func (q quoteState) unbalanced() bool {
	return q != betweenArgs && q != unquoted && q != afterClosingQuote
}

// isSpace is the C locale's isspace.
func isSpace(c byte) bool { return c == ' ' || c >= '\t' && c <= '\r' }

// endsUnquoted says which bytes end an argument outside of quotes: fewer than
// isspace, so that a vertical tab belongs to the argument that it follows.
func endsUnquoted(c byte) bool { return c == ' ' || c == '\t' || c == '\r' || c == '\n' || c == 0 }

// splitLine appends the arguments of an inline request's line to dst.
func splitLine(dst [][]byte, line []byte) [][]byte {
	for arg, next := nextWord(line, 0); arg != nil; arg, next = nextWord(line, next) {
		dst = append(dst, arg)
	}
	return dst
}

// nextWord reads the next argument from line[i:]; nil if there is none.
func nextWord(line []byte, i int) (arg []byte, next int) {
	for i < len(line) && isSpace(line[i]) {
		i++
	}
	if i == len(line) || line[i] == 0 {
		return nil, i
	}
	return readWord(line, i)
}

// readWord reads the argument that begins at line[i], by sdssplitargs' rules:
// "..." knows escapes, '...' only \', and a closing quote ends the argument. Next
// is where the search for the following one begins; nil is unbalanced quotes.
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

// wordBuilder is an argument in the making. It points into the line as long as its
// bytes stand there side by side, and is copied when they cease to.
type wordBuilder struct {
	line     []byte
	from, to int
	copied   []byte
}

// appendAt adds line[i].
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

// appendByte adds a byte that does not stand in the line, or not there.
func (w *wordBuilder) appendByte(c byte) {
	if w.copied == nil {
		w.copied = append([]byte(nil), w.line[w.from:w.to]...)
	}
	w.copied = append(w.copied, c)
}

// appendEscaped adds what line[i] means after a \ in "...".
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
