package command

import "holdfast/resp"

// Endpoint records whether a client has requested maintenance notifications, and which type of
// address it wants in them.
type Endpoint uint8

// The numbers are part of the handover format.
const (
	EndpointUnasked      Endpoint = 0 // notifications were not requested, or were turned off
	EndpointAny          Endpoint = 1 // the proxy may choose
	EndpointNone         Endpoint = 2 // notifications contain no address
	EndpointInternalIP   Endpoint = 3
	EndpointInternalFQDN Endpoint = 4
	EndpointExternalIP   Endpoint = 5
	EndpointExternalFQDN Endpoint = 6
)

var endpoints = map[string]Endpoint{
	"none":        EndpointNone,
	"internal-ip": EndpointInternalIP, "internal-fqdn": EndpointInternalFQDN,
	"external-ip": EndpointExternalIP, "external-fqdn": EndpointExternalFQDN,
}

// ParseNotify parses CLIENT MAINT_NOTIFICATIONS. matched reports whether cmd is that command, and
// valid whether its arguments are valid.
func ParseNotify(cmd []byte) (endpoint Endpoint, matched, valid bool) {
	var argBuf [8][]byte
	args := resp.Args(argBuf[:0], cmd)
	switch matched = len(args) > 1 && Is(args[1], "maint_notifications"); {
	case !matched:
	case len(args) == 3 && Is(args[2], "off"):
		return EndpointUnasked, true, true
	case len(args) == 3 && Is(args[2], "on"):
		return EndpointAny, true, true
	case len(args) == 5 && Is(args[2], "on") && Is(args[3], "moving-endpoint-type"):
		endpoint, valid = endpoints[Lower(args[4])]
	}
	return endpoint, matched, valid
}

// Notify records the client's choice of maintenance notifications; it sends none. The proxy
// implements these notifications, not the server.
func (s *State) Notify(endpoint Endpoint) { s.notify = endpoint }

// Notified returns the client's choice of maintenance notifications.
func (s *State) Notified() Endpoint {
	if s == nil {
		return EndpointUnasked
	}
	return s.notify
}
