package resp

import (
	"bytes"
	"math/rand/v2"
	"strings"
	"testing"
)

// TestWholeAgreesWithScanners changes, and cuts off, valid frames. Whatever a shortcut accepts, the
// scanner must accept with the same size.
func TestWholeAgreesWithScanners(t *testing.T) {
	r := rand.New(rand.NewPCG(1, 1))
	const alphabet = "*$+-\r\n0123456789OK"
	for i := range 100_000 {
		value := strings.Repeat("v", []int{0, 1, 9, 10, 99, 100, 1000}[r.IntN(7)])
		request := AppendRequest(nil, "SET", "k", value)
		p := [][]byte{request, request[len("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n"):], []byte("+OK\r\n")}[i%3]
		if size, _ := WholeRequest(p); size+WholeReply(p) != len(p) {
			t.Fatalf("%q is not recognised", p)
		}
		p = append(p, p...)
		for range r.IntN(3) {
			p[r.IntN(min(len(p), 32))] = alphabet[r.IntN(len(alphabet))]
		}
		p = p[:r.IntN(len(p)+1)]
		if size, name := WholeRequest(p); size > 0 {
			if n, done, err := new(Request).Scan(p); n != size || !done || err != nil || !bytes.Equal(name, Name(p)) {
				t.Fatalf("%q: WholeRequest = %d, %q, but Scan = %d, %v, %v", p, size, name, n, done, err)
			}
		}
		if size := WholeReply(p); size > 0 {
			if n, done, err := new(Reply).Scan(p); n != size || !done || err != nil {
				t.Fatalf("%q: WholeReply = %d, but Scan = %d, %v, %v", p, size, n, done, err)
			}
		}
	}
}
