package tlsio

import (
	"crypto/tls"
	"io"
	"runtime"
	"syscall"
	"testing"
	"time"

	"holdfast/proxy/internal/sys"
)

// TestDetachedConn exchanges data and close_notify with an ordinary TLS client.
func TestDetachedConn(t *testing.T) {
	srv := startServer(t, time.Minute)
	client := tls.Client(srv.dial(t), srv.client)
	must(t, client.Handshake())
	accepted := <-srv.accepted
	fd, err := sys.DupConn(accepted.NetConn().(*Transport).Conn)
	must(t, err)
	defer sys.Close(fd)
	conn, _, err := Detach(accepted)
	must(t, err)

	var scratch Buffer
	buf := make([]byte, 2*MaxBuffered)
	read := func() string {
		for {
			n, _, errno := conn.Read(fd, buf, &scratch)
			if errno == 0 {
				return string(buf[:n])
			}
			if errno != syscall.EAGAIN {
				t.Fatal(errno)
			}
			runtime.Gosched()
		}
	}
	client.Write([]byte("ping"))
	if got := read(); got != "ping" || conn.Ended() {
		t.Errorf("read %q, ended = %v; want ping on an open stream", got, conn.Ended())
	}
	if n, _, errno := conn.WriteRecord(fd, make([]byte, MaxRecordSize+1), &scratch); n != MaxRecordSize || errno != 0 {
		t.Errorf("WriteRecord = %d, %v; want one full record", n, errno)
	}
	_, err = io.ReadFull(client, buf[:MaxRecordSize])
	must(t, err)
	must(t, client.CloseWrite())
	if got := read(); got != "" || !conn.Ended() {
		t.Errorf("read %q, ended = %v; want EOF", got, conn.Ended())
	}
	conn.SendCloseNotify(fd)
	if _, err := client.Read(buf); err != io.EOF {
		t.Errorf("after close_notify: err = %v, want EOF", err)
	}
}
