package daemon

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"slices"
	"strconv"
	"syscall"

	"holdfast/config"
)

// serviceUser is the User of deploy/holdfast.service.
const serviceUser = "holdfast"

// ServiceUserWarnings returns a warning for file, and for each file that cfg names, if the service
// cannot read it. Only root can test that, and only a configuration in the directory of
// defaultFile is assumed to be for the service.
func ServiceUserWarnings(ctx context.Context, file, defaultFile string, cfg *config.Config) (warnings []string) {
	path, err := filepath.Abs(file)
	if err != nil || file == "" || os.Geteuid() != 0 || filepath.Dir(path) != filepath.Dir(defaultFile) {
		return nil
	}
	credential, err := lookupCredential(serviceUser)
	if err != nil {
		return nil // the service is not installed
	}
	for _, name := range append([]string{path}, configuredFiles(cfg)...) {
		// The kernel decides, so that parent directories, links and ACLs count.
		test := exec.CommandContext(ctx, "/bin/sh", "-c", `test -r "$1"`, "sh", name)
		test.Dir, test.SysProcAttr = "/", &syscall.SysProcAttr{Credential: credential}
		if exit, ok := errors.AsType[*exec.ExitError](test.Run()); !ok || exit.ExitCode() != 1 {
			continue
		}
		remedy := "give the group " + serviceUser + " access to the file and its directories (chgrp, chmod g+rX)"
		if !filepath.IsAbs(name) {
			remedy = "the service runs in /, so use an absolute path"
		}
		warnings = append(warnings, fmt.Sprintf("the user %s of the systemd service cannot read %s; %s", serviceUser, name, remedy))
	}
	return warnings
}

// lookupCredential returns the IDs of a user and of all its groups.
func lookupCredential(name string) (*syscall.Credential, error) {
	u, err := user.Lookup(name)
	if err != nil {
		return nil, err
	}
	groups, err := u.GroupIds()
	if err != nil {
		return nil, err
	}
	var ids []uint32
	for _, text := range append([]string{u.Uid, u.Gid}, groups...) {
		id, err := strconv.ParseUint(text, 10, 32)
		if err != nil {
			return nil, err
		}
		ids = append(ids, uint32(id))
	}
	return &syscall.Credential{Uid: ids[0], Gid: ids[1], Groups: ids[2:]}, nil
}

// configuredFiles returns the files with passwords, certificates and keys that cfg names, each once.
func configuredFiles(cfg *config.Config) []string {
	files := []string{cfg.Sentinel.PasswordFile, cfg.Redis.PasswordFile, cfg.Redis.Admin.PasswordFile, cfg.Handover.CAFile, cfg.Handover.CertFile, cfg.Handover.KeyFile}
	for _, tls := range []config.ClientTLS{cfg.Sentinel.TLS, cfg.Redis.TLS} {
		files = append(files, tls.CAFile, tls.CertFile, tls.KeyFile)
	}
	for _, l := range cfg.Listeners {
		files = append(files, l.PasswordFile, l.Redis.PasswordFile, l.TLS.CertFile, l.TLS.KeyFile, l.TLS.ClientCAFile)
	}
	for _, v := range cfg.VIP {
		files = append(files, v.PasswordFile)
	}
	slices.Sort(files)
	return slices.DeleteFunc(slices.Compact(files), func(name string) bool { return name == "" })
}
