package health

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/http"
	"strings"
	"time"
)

// liveScript updates the page from the /live stream. It patches only the DOM nodes that differ,
// which preserves scroll positions, text selection and focus. Without JavaScript, the page reloads
// every few seconds.
const liveScript = `
const live = document.getElementById("live");
const patch = (current, next) => {
  if (current.isEqualNode(next)) return;
  if (current.nodeName !== next.nodeName || !next.attributes) return current.replaceWith(next);
  for (const { name } of [...current.attributes]) if (!next.hasAttribute(name)) current.removeAttribute(name);
  for (const { name, value } of next.attributes) current.setAttribute(name, value);
  const oldNodes = [...current.childNodes], newNodes = [...next.childNodes];
  newNodes.forEach((node, i) => oldNodes[i] ? patch(oldNodes[i], node) : current.append(node));
  oldNodes.slice(newNodes.length).forEach((node) => node.remove());
};
const source = new EventSource("live");
source.onmessage = (event) => {
  const next = live.cloneNode();
  next.className = "";
  next.innerHTML = JSON.parse(event.data);
  patch(live, next);
  resetStaleTimer();
};
let staleTimer;
const resetStaleTimer = () => {
  document.title = live.querySelector("h1").textContent;
  clearTimeout(staleTimer);
  staleTimer = setTimeout(() => { live.className = "stale"; document.title = "holdfast is not responding"; }, 5000);
};
resetStaleTimer();
`

// contentSecurityPolicy allows only liveScript, inline styles and connections to this server.
var contentSecurityPolicy = func() string {
	sum := sha256.Sum256([]byte(liveScript))
	return "default-src 'none'; style-src 'unsafe-inline'; connect-src 'self'; script-src 'sha256-" + base64.StdEncoding.EncodeToString(sum[:]) + "'"
}()

const (
	liveInterval = time.Second
	// liveStreamDuration is how long one /live response lasts. It is shorter than requestTimeout.
	// The browser then reconnects immediately.
	liveStreamDuration = requestTimeout - 2*time.Second
)

// liveHandler streams the page content once a second as server-sent events.
func (s *Server) liveHandler() http.Handler {
	content := &throttled[string]{compute: s.renderLive}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		setContentHeaders(w, "text/event-stream")
		fmt.Fprint(w, "retry: 100\n")
		ticker := time.NewTicker(liveInterval)
		defer ticker.Stop()
		for range liveStreamDuration / liveInterval {
			if _, err := fmt.Fprintf(w, "data: %s\n\n", content.get()); err != nil || http.NewResponseController(w).Flush() != nil {
				return
			}
			select {
			case <-ticker.C:
			case <-r.Context().Done():
				return
			}
		}
	})
}

// renderLive returns the page content as a JSON string.
func (s *Server) renderLive() string {
	var body strings.Builder
	if err := pageTemplate.ExecuteTemplate(&body, "live", s.pageData()); err != nil {
		body.WriteString(err.Error())
	}
	text, _ := json.Marshal(body.String())
	return string(text)
}
