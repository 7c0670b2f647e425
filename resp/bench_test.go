package resp

import (
	"bytes"
	"fmt"
	"testing"
)

// getRequest is a GET with a key of typical length.
var getRequest = []byte("*2\r\n$3\r\nGET\r\n$16\r\nkey:000000000001\r\n")

// smallReplies are replies of typical size.
var smallReplies = []struct {
	name string
	p    []byte
}{
	{"status", []byte("+OK\r\n")},
	{"int", []byte(":1\r\n")},
	{"null", []byte("$-1\r\n")},
	{"bulk64", fmt.Appendf(nil, "$64\r\n%064d\r\n", 0)},
}

// bigMap returns a map reply with n pairs of a string and an integer.
func bigMap(n int) []byte {
	p := fmt.Appendf(nil, "%%%d\r\n", n)
	for i := range n {
		key := fmt.Sprintf("field:%d", i)
		p = fmt.Appendf(p, "$%d\r\n%s\r\n:%d\r\n", len(key), key, i)
	}
	return p
}

func BenchmarkRequest(b *testing.B) {
	set := fmt.Appendf(nil, "*3\r\n$3\r\nSET\r\n$16\r\nkey:000000000001\r\n$64\r\n%064d\r\n", 0)
	for _, c := range []struct {
		name         string
		p            []byte
		requestCount int
	}{
		{"GET", getRequest, 1},
		{"SET64", set, 1},
		{"GETx100", bytes.Repeat(getRequest, 100), 100},
		{"inline", []byte("GET key:000000000001\r\n"), 1},
	} {
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			var r Request
			for b.Loop() {
				for p := c.p; len(p) > 0; {
					n, _, err := r.Scan(p)
					if err != nil {
						b.Fatal(err)
					}
					p = p[n:]
				}
			}
			b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*c.requestCount), "ns/request")
		})
	}
}

// BenchmarkRequestName measures the full parsing cost of a command on the hot path.
func BenchmarkRequestName(b *testing.B) {
	b.ReportAllocs()
	var r Request
	var length int
	for b.Loop() {
		n, _, _ := r.Scan(getRequest)
		length += len(Name(getRequest[:n]))
	}
	if length != 3*b.N {
		b.Fatal(length)
	}
}

func BenchmarkName(b *testing.B) {
	b.ReportAllocs()
	var length int
	for b.Loop() {
		length += len(Name(getRequest))
	}
	if length != 3*b.N {
		b.Fatal(length)
	}
}

func BenchmarkReply(b *testing.B) {
	for _, c := range smallReplies {
		b.Run(c.name, func(b *testing.B) {
			b.ReportAllocs()
			var r Reply
			for b.Loop() {
				if _, done, _ := r.Scan(c.p); !done {
					b.Fatal("Scan did not complete the reply")
				}
			}
		})
	}
	p := bytes.Repeat(smallReplies[3].p, 100)
	b.Run("bulk64x100", func(b *testing.B) {
		b.ReportAllocs()
		var r Reply
		for b.Loop() {
			for rest := p; len(rest) > 0; {
				n, _, _ := r.Scan(rest)
				rest = rest[n:]
			}
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*100), "ns/reply")
	})
	p = bigMap(1000)
	b.Run("map1000", func(b *testing.B) {
		b.ReportAllocs()
		var r Reply
		for b.Loop() {
			if _, done, _ := r.Scan(p); !done {
				b.Fatal("Scan did not complete the reply")
			}
		}
		b.ReportMetric(float64(b.Elapsed().Nanoseconds())/float64(b.N*2000), "ns/element")
	})
	b.Run("elements1000", func(b *testing.B) {
		b.ReportAllocs()
		for b.Loop() {
			count := 0
			for range Elements(p) {
				count++
			}
			if count != 2000 {
				b.Fatal(count)
			}
		}
	})
}
