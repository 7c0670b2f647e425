package vip

import "holdfast/config"

// reloadPassword applies a changed password file to sent and received adverts.
func (r *router) reloadPassword() {
	password := config.CurrentLogin(config.Login{Password: r.vip.Password, PasswordFile: r.vip.PasswordFile}).Password
	if password == r.filePassword {
		return
	}
	if r.filePassword = password; len(password) > passwordLength {
		r.log.Error().Str("file", r.vip.PasswordFile).Msg("the new VRRP password is longer than 8 bytes; the previous one stays in use")
		return
	}
	r.machine.vip.Password = password
	if f := r.filter; f != nil {
		r.filter = newAdvertFilter(r.machine.vip, f.source, f.peers, f.onLinkPeers)
	}
}
