package health

import (
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strings"

	"holdfast/legible"
)

// allowedHeaders are the only headers that a state-changing request may have.
var allowedHeaders = []string{"Accept", "Accept-Encoding", "Connection", "Content-Length", "Content-Type", "User-Agent"}

// nonLocalReason returns why r does not appear to come from a program on this machine, or "" if it
// does. Requests forwarded by a local proxy or sidecar also arrive over loopback, but most can be
// recognized: they have extra headers, name another host, use an older protocol version or come
// from an unusual loopback address. The same checks reject browsers.
//
// The machine's other addresses are not accepted as a source, because a sidecar may forward from
// them. holdfast's commands connect from loopback, whatever address the server listens on.
func nonLocalReason(r *http.Request) (reason string) {
	peer, _ := netip.ParseAddrPort(r.RemoteAddr)
	if from := peer.Addr().Unmap(); from != netip.AddrFrom4([4]byte{127, 0, 0, 1}) && from != netip.IPv6Loopback() {
		return fmt.Sprintf("this request is allowed only from the loopback address (127.0.0.1 or ::1), but came from %s; run the holdfast command on the machine where holdfast runs", from)
	}
	host := r.Host
	if name, _, err := net.SplitHostPort(host); err == nil {
		host = name
	}
	if to, _ := netip.ParseAddr(strings.Trim(host, "[]")); !to.Unmap().IsLoopback() && !strings.EqualFold(host, "localhost") {
		return "this request is not allowed from a browser or through an HTTP proxy: its Host header must be localhost or a loopback address, not " + legible.Line(host)
	}
	for name := range r.Header {
		if !slices.Contains(allowedHeaders, name) {
			return "this request is not allowed from a browser or through an HTTP proxy: unexpected header " + legible.Line(name)
		}
	}
	if r.URL.Host != "" || !r.ProtoAtLeast(1, 1) {
		return "this request is not allowed through an HTTP proxy: it has an absolute URL or uses HTTP/1.0"
	}
	return ""
}

// maxFormBytes limits the body of a state-changing request.
const maxFormBytes = 4 << 10

// controlHandler guards a handler that changes state. It admits only local requests whose parameters
// can all be read: without one of them, such as dry_run, the request would do something else.
func controlHandler(handler http.HandlerFunc) http.HandlerFunc {
	return func(w http.ResponseWriter, r *http.Request) {
		if reason := nonLocalReason(r); reason != "" {
			textResponse(http.StatusForbidden, reason).write(w)
			return
		}
		switch err := moveFormToQuery(w, r); {
		case errors.As(err, new(*http.MaxBytesError)):
			textResponse(http.StatusRequestEntityTooLarge, fmt.Sprintf("the request body is larger than %d bytes; nothing was changed", maxFormBytes)).write(w)
		case err != nil:
			textResponse(http.StatusBadRequest, "cannot read the parameters: "+legible.Line(err.Error())+"; nothing was changed").write(w)
		default:
			handler(w, r)
		}
	}
}

// moveFormToQuery copies the form parameters of r (curl -d or -F) into its query. Parameters already
// in the query take precedence. A body that is not a form is ignored.
func moveFormToQuery(w http.ResponseWriter, r *http.Request) error {
	if r.ContentLength > maxFormBytes {
		return &http.MaxBytesError{Limit: maxFormBytes}
	}
	r.Body = http.MaxBytesReader(w, r.Body, maxFormBytes)
	if err := r.ParseForm(); err != nil {
		return err
	}
	if err := r.ParseMultipartForm(maxFormBytes); err != nil && !errors.Is(err, http.ErrNotMultipart) {
		return err
	}
	query := r.URL.Query()
	for name, values := range r.PostForm {
		if !query.Has(name) {
			query[name] = values
		}
	}
	r.URL.RawQuery = query.Encode()
	return nil
}
