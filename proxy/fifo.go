package proxy

// fifo is a queue that allocates nothing once it has reached its working size.
type fifo[T any] struct {
	buf  []T
	head int
}

// items returns the contents, oldest first. The slice is valid until the queue changes.
func (q *fifo[T]) items() []T { return q.buf[q.head:] }
func (q *fifo[T]) len() int   { return len(q.buf) - q.head }

func (q *fifo[T]) push(v T) {
	if len(q.buf) == cap(q.buf) && q.head > len(q.buf)/2 {
		n := copy(q.buf, q.items())
		clear(q.buf[n:])
		q.buf, q.head = q.buf[:n], 0
	}
	q.buf = append(q.buf, v)
}

func (q *fifo[T]) pop() (v T) {
	v, q.buf[q.head] = q.buf[q.head], v
	q.head++
	if q.head == len(q.buf) {
		q.buf, q.head = q.buf[:0], 0
	}
	return v
}
