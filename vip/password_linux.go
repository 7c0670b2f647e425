package vip

import "holdfast/config"

// renewPassword applies a change of the password file to the adverts that are sent and accepted.
func (r *router) renewPassword() {
	found := config.Renewed(config.Login{Password: r.vip.Password, PasswordFile: r.vip.PasswordFile}).Password
	if found == r.filed {
		return
	}
	if r.filed = found; len(found) > passwordLength {
		r.log.Error().Str("file", r.vip.PasswordFile).Msg("the renewed VRRP password is longer than 8 bytes; the previous one stays in use")
		return
	}
	r.machine.vip.Password = found
	if f := r.filter; f != nil {
		r.filter = newFilter(r.machine.vip, f.source, f.peers, f.near)
	}
}
