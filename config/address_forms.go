package config

import (
	"cmp"
	"errors"
	"net"
	"net/netip"
	"net/url"
	"regexp"
	"slices"
	"strconv"
	"strings"
)

// addressForm says how a key completes an address, and which URL schemes it accepts.
type addressForm struct {
	host    string // for a bare port; "" if a host is required
	port    int    // for a bare host
	schemes []string
}

var (
	redisSchemes = []string{"redis", "rediss", "valkey", "valkeys", "tcp", "tls"}

	listenerForm = addressForm{"0.0.0.0", 6379, redisSchemes}
	endpointForm = addressForm{"0.0.0.0", 26379, redisSchemes}
	healthForm   = addressForm{"127.0.0.1", 9121, []string{"http", "tcp"}} // has no password, so a bare port stays local
	handoverForm = addressForm{"0.0.0.0", 9122, []string{"tcp", "tls"}}
	sentinelForm = addressForm{"127.0.0.1", 26379, slices.Concat(redisSchemes, []string{
		"redis+sentinel", "rediss+sentinel", "redis-sentinel", "rediss-sentinel", "valkey+sentinel", "valkeys+sentinel", "sentinel",
	})}
)

// writtenAddress is an address in the form [scheme://][user:password@]host[:port][/path][?query].
type writtenAddress struct {
	hostPort string // complete, but not validated
	hasHost  bool   // false if the host is the default one, or empty
	scheme   string // in lower case
	login    Login
	suffix   string // path, query and fragment
}

// usesTLS reports whether the scheme stands for TLS.
func (a writtenAddress) usesTLS() bool {
	return a.scheme == "tls" || strings.HasPrefix(a.scheme, "rediss") || strings.HasPrefix(a.scheme, "valkeys")
}

var (
	schemePrefix = regexp.MustCompile(`^([A-Za-z][A-Za-z+-]*)://`)
	isDigits     = regexp.MustCompile(`^\d+$`).MatchString
)

// parse splits and completes an address. The text may contain a password, so errors do not quote it.
func (f addressForm) parse(text string) (a writtenAddress, err error) {
	if _, isBool := parseBool(text); isBool && len(text) > 1 || isOff(text) { // would pass for a host name
		return a, errors.New("is not an address; write host:port, or remove the setting")
	}
	switch {
	case strings.HasPrefix(text, "-") && !strings.Contains(text, ":"): // YAML joins list entries that are indented differently
		return a, errors.New("begins with a dash; in a YAML list, indent all dashes equally and put a space after each")
	case strings.HasPrefix(text, "#"):
		return a, errors.New("is a comment inside a value; move it to a line of its own, outside the value")
	case strings.HasPrefix(text, "/"), strings.HasPrefix(text, "unix:/"):
		return a, errors.New("is a Unix socket, which is not supported; write host:port")
	}
	if m := schemePrefix.FindStringSubmatch(text); m != nil {
		if a.scheme, text = strings.ToLower(m[1]), text[len(m[0]):]; !slices.Contains(f.schemes, a.scheme) {
			return a, errors.New("has an unsupported URL scheme; write host:port or " + f.schemes[0] + "://host:port")
		}
	}
	if i := strings.IndexAny(text, "/?#"); i >= 0 {
		text, a.suffix = text[:i], text[i:]
	}
	errEncoding := errors.New("has an invalid user or password; write redis://user:password@host, and percent-encode special characters such as / ? # % , and spaces")
	if path, _, _ := strings.Cut(a.suffix, "?"); strings.Contains(path, "@") {
		return a, errEncoding
	}
	if i := strings.LastIndexByte(text, '@'); i >= 0 {
		user, password, hasColon := strings.Cut(text[:i], ":")
		if !hasColon { // redis-cli and Lettuce read a single word as the password
			user, password = "", user
		}
		user, userErr := url.PathUnescape(user)
		password, passwordErr := url.PathUnescape(password)
		if a.scheme == "" || userErr != nil || passwordErr != nil {
			return a, errEncoding
		}
		a.login, text = Login{Username: user, Password: Secret(password)}, text[i+1:]
	}
	a.hasHost = !isDigits(text) && !strings.HasPrefix(text, "[]") && (!strings.HasPrefix(text, ":") || strings.HasPrefix(text, "::")) && text != ""
	a.hostPort = f.complete(text)
	return a, nil
}

// complete adds the default host or port. It leaves invalid text for parseAddress to report.
func (f addressForm) complete(text string) string {
	text = joinPorts(text)
	if rest, ok := strings.CutPrefix(text, "*"); ok && (rest == "" || rest[0] == ':') {
		text = "0.0.0.0" + rest
	}
	host := text
	switch i := strings.LastIndexByte(text, ':'); {
	case text == "":
		return ""
	case isDigits(text):
		return net.JoinHostPort(f.host, text)
	case i < 0:
	case text[0] == '[' && text[len(text)-1] == ']':
		host = text[1 : len(text)-1]
	case !isIP(text), isIP(text[:i]) && len(text[i+1:]) > 1 && isDigits(text[i+1:]): // ::1:6379 is ambiguous
		return text
	}
	return net.JoinHostPort(host, strconv.Itoa(f.port))
}

// isOff reports whether text is a word that turns an optional address off.
func isOff(text string) bool {
	_, ok := matchWord(text, "off", "no", "none", "false", "disabled")
	return ok
}

func isIP(text string) bool {
	_, err := netip.ParseAddr(text)
	return err == nil
}

// ParseHealthAddress returns host:port for any form that health.address accepts.
func ParseHealthAddress(text string) (string, error) {
	a, _, err := healthForm.resolve(text)
	return a.hostPort, cmp.Or(err, a.checkPlain())
}

// checkPlain rejects the parts of a URL that only a Sentinel's address can have.
func (a writtenAddress) checkPlain() error {
	switch {
	case a.login != (Login{}):
		return errors.New("cannot contain a user or password; set them with their own keys")
	case a.scheme != "http" && !slices.Contains([]string{"", "/", "/0"}, a.suffix):
		return errors.New("cannot contain a path, database or options; write host:port")
	}
	return nil
}
