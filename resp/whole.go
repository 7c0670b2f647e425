package resp

// The functions in this file are shortcuts for pipelines. They recognise the most common requests
// and replies if p contains all of it, and return 0 for anything else, which then needs a scanner.

// minMaxBulk is the lowest limit on the length of an argument that Redis can be configured with.
const minMaxBulk = 1 << 20

// WholeRequest returns the size and the command name of the request at the start of p. It applies no
// limits for unauthenticated clients.
func WholeRequest(p []byte) (size int, name []byte) {
	if len(p) == 0 || p[0] != '*' {
		return 0, nil
	}
	count, size := parseLength(p, 1)
	if count == 0 {
		return 0, nil
	}
	for i := range count {
		body, end := wholeBulk(p, size)
		if end == 0 {
			return 0, nil
		}
		if i == 0 {
			name = p[body : end-2]
		}
		size = end
	}
	return size, name
}

// WholeReply returns the size of the bulk string or +OK at the start of p.
func WholeReply(p []byte) (size int) {
	if len(p) >= 5 && string(p[:5]) == "+OK\r\n" {
		return 5
	}
	_, size = wholeBulk(p, 0)
	return size
}

// wholeBulk returns the offsets of the body and of the end of the bulk string at p[i:].
func wholeBulk(p []byte, i int) (body, end int) {
	q := p[i:]
	if len(q) < 6 || q[0] != '$' {
		return 0, 0
	}
	var size int
	switch d, e := q[1]-'0', q[2]-'0'; {
	case d <= 9 && string(q[2:4]) == "\r\n":
		size, body = int(d), i+4
	case d-1 < 9 && e <= 9 && string(q[3:5]) == "\r\n":
		size, body = int(d)*10+int(e), i+5
	default:
		size, body = parseLengthSlow(p, i+1)
	}
	if end = body + size + 2; body == 0 || size > minMaxBulk || end > len(p) || string(p[end-2:end]) != "\r\n" {
		return 0, 0
	}
	return body, end
}
