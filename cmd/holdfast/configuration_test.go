package main

import (
	"context"
	"flag"
	"io"
	"path/filepath"
	"strings"
	"testing"

	"holdfast/internal/testkit/redistest"
	"holdfast/internal/testkit/rig"
)

func setDefaultConfigFile(t *testing.T, file string) {
	before := defaultConfigFile
	defaultConfigFile = file
	t.Cleanup(func() { defaultConfigFile = before })
}

func TestRunCheckAndDoctorTakeTheSameArguments(t *testing.T) {
	file := writeTempFile(t, configWithThreeErrors)
	setDefaultConfigFile(t, file)
	inFile, onlyFlags := "cannot load the configuration from "+file, `"127.0.0.1:26379" is a duplicate of sentinel.addresses[0]; remove one (--sentinel)`
	for args, want := range map[string]string{
		"FILE": inFile, "-c FILE": inFile, "--config FILE": inFile, "--config=FILE": inFile, "--listen 7000": inFile, "--health=off": inFile,
		"--sentinel 127.0.0.1 --sentinels 26379 --master m":       onlyFlags,
		"--sentinel 127.0.0.1, 127.0.0.2":                         "separate several Sentinels with commas",
		"--master a --master b":                                   "given twice",
		"--master m":                                              "in --sentinel or in HOLDFAST_SENTINELS",
		"--sentinel 127.0.0.1 --master --listen=1":                "value is missing",
		"--sentinel --master=m":                                   "value is missing",
		"--password hunter2":                                      "HOLDFAST_REDIS_PASSWORD",
		"redis+sentinel://:hunter2@127.0.0.1/m":                   "a URL belongs after",
		"--sentinel 127.0.0.1 redis://:hunter2@127.0.0.2":         "a URL belongs after",
		"--set sentinel.addresses=127.0.0.1,26379 --set master=m": `is a duplicate of sentinel.addresses[0]; remove one (--set)`,
		"--set log.level=debug":                                   inFile,
		"--set redis.password hunter2":                            "write KEY=VALUE",
		"--set redis.password:hunter2":                            "write KEY=VALUE",
		"--set redis.password= hunter2":                           "the value after the = is missing",
		"--set --master=m":                                        "write KEY=VALUE",
		"--set log.level=info redis.password=hunter2":             "put --set before each",
		"-c FILE FILE":                                            "two configuration files",
		"—master m":                                               "typographic dash",
	} {
		lines := []string{"run " + args, "check " + args, "doctor " + args}
		if strings.Contains(args, "://") || want == "typographic dash" {
			lines = append(lines, args)
		}
		if want == inFile || want == onlyFlags {
			lines = append(lines, args, "run", "check", "doctor", "-c FILE check")
		}
		for _, line := range lines {
			want := want
			if !strings.Contains(line, args) {
				want = inFile
			}
			code, _, errOut := runCLI(t, strings.Fields(strings.ReplaceAll(line, "FILE", file))...)
			if code != exitUsage || !strings.Contains(errOut, want) || strings.Contains(errOut, "hunter2") {
				t.Errorf("%s: exit code %d, want an error with %q\n%s", line, code, want, errOut)
			}
		}
	}
	if code, out, _ := runCLI(t, "-v"); code != exitOK || !strings.HasPrefix(out, "holdfast ") {
		t.Errorf("-v: exit code %d\n%s", code, out)
	}
}

func TestVariablesReplaceTheDefaultFile(t *testing.T) {
	setDefaultConfigFile(t, writeTempFile(t, configWithThreeErrors))
	t.Setenv("HOLDFAST_SENTINELS", "redis+sentinel://127.0.0.1:1/m")
	if code, out, errOut := runCLI(t, "check"); code != exitOK || !strings.Contains(out, "the environment") {
		t.Errorf("exit code %d\n%s%s", code, out, errOut)
	}
}

func TestIsSet(t *testing.T) {
	t.Setenv("HOLDFAST_LISTEN_MAX_WAIT", "2s")
	t.Setenv("HOLDFAST_SENTINEL_TLS", "true")
	t.Setenv("HOLDFAST_LOG_LEVEL", "")
	var in configInput
	c := command{defineFlags: func(flags *flag.FlagSet) action {
		return configAction(flags, func(_ context.Context, parsed configInput, _ streams) int {
			in = parsed
			return exitOK
		})
	}}
	c.run(t.Context(), strings.Fields("--listen 1 --set Failover.onCrash=wait --set acknowledge=1 --set redis.password=p --set redis.tls=on"), streams{io.Discard, io.Discard})
	for key, want := range map[string]bool{
		"listeners[0].address": true, "failover.on_crash": true, "listeners[0].acknowledge": true, "redis.password": true,
		"redis.tls.enabled": true, "sentinel.tls.enabled": true, "listeners[0].max_wait": true,
		"listeners[0].redis.password": false, "listeners[0].master": false, "hold.max_wait": false, "log.level": false, "listeners[1].acknowledge": false,
	} {
		if in.isSet(key) != want {
			t.Errorf("isSet(%q) = %v", key, !want)
		}
	}
}

func TestSetSurvivesAReload(t *testing.T) {
	c := startCluster(t, redistest.Options{Password: "of-redis"})
	addr, health := freeAddr(t), freeAddr(t)
	h := startReady(t, rig.Options{HealthAddr: health, Env: []string{"HOLDFAST_LISTEN_PASSWORD=overridden"}, Args: []string{
		"--set", "sentinel.addresses=" + c.SentinelAddrs()[0], "--set", "master=" + c.MasterName(), "--set", "address=" + addr,
		"--set", "health.address=" + health, "--set", "redis.password=of-redis", "--set", "password=of-clients",
	}})
	if code, out, errOut := runCLI(t, "reload", "-a", health); code != exitOK {
		t.Fatalf("reload: exit code %d\n%s%s", code, out, errOut)
	}
	for password, want := range map[string]string{"overridden": "-WRONGPASS", "of-clients": "*"} {
		if reply := firstReply(t, addr, "HELLO 2 AUTH default "+password); !strings.HasPrefix(reply, want) {
			t.Errorf("login with %s: got %q", password, reply)
		}
	}
	if strings.Contains(h.Log(), "of-clients") || strings.Contains(h.Log(), "of-redis") {
		t.Error("the log contains a password")
	}
}

func TestTargetForms(t *testing.T) {
	const unreadableSecret = "\nredis: {password_file: /absent}"
	file := writeTempFile(t, strings.Replace(validConfig, `health: {address: "127.0.0.1:0"}`, "health: {address: '*:7000'}", 1))
	partlyReadable, absent := writeTempFile(t, "health: {address: 7001}"+unreadableSecret), filepath.Join(t.TempDir(), "absent")
	for _, c := range []struct{ args, variable, defaultFile, want string }{
		{"-a 127.0.0.2", "", file, "127.0.0.2:9121"},
		{"-a 7002", "", file, "127.0.0.1:7002"},
		{"-a :7002", "", file, "127.0.0.1:7002"},
		{"-a http://127.0.0.2:7002/status", "", file, "127.0.0.2:7002"},
		{"--health ::1", "7003", file, "[::1]:9121"},
		{"--config " + file, "", absent, "127.0.0.1:7000"},
		{"", "7003", file, "127.0.0.1:7003"},
		{"", "", file, "127.0.0.1:7000"},
		{"", "", partlyReadable, "127.0.0.1:7001"},
		{"", "", t.TempDir(), "127.0.0.1:9121"}, // cannot be read
		{"", "", absent, "127.0.0.1:9121"},
	} {
		setDefaultConfigFile(t, c.defaultFile)
		t.Setenv(healthEnvVar, c.variable)
		flags := flag.NewFlagSet("", flag.ContinueOnError)
		resolve := targetFlags(flags)
		if err := flags.Parse(strings.Fields(c.args)); err != nil {
			t.Fatal(err)
		}
		var errOut strings.Builder
		if got, _ := resolve(streams{io.Discard, &errOut}); got != c.want {
			t.Errorf("%+v: got %q\n%s", c, got, &errOut)
		}
	}
}

func TestFlagsAloneServeReloadAndSwitchOver(t *testing.T) {
	c := startCluster(t, redistest.Options{Password: "p@ss", Replicas: 1})
	addr, health := freeAddr(t), freeAddr(t)
	flags := []string{"--sentinel", "redis+sentinel://:p%40ss@" + strings.Join(c.SentinelAddrs(), ",") + "/" + c.MasterName(), "--listen", "redis://" + addr, "--health", health}
	h := startReady(t, rig.Options{Args: flags, HealthAddr: health})
	for _, args := range [][]string{{"reload"}, {"switchover", "--timeout", "60"}} {
		if code, out, errOut := runCLI(t, append(args, "-a", "http://"+health)...); code != exitOK {
			t.Fatalf("%s: exit code %d\n%s%s", args[0], code, out, errOut)
		}
		if reply := firstReply(t, addr, "AUTH p@ss"); reply != "+OK\r\n" {
			t.Errorf("after %s: %q", args[0], reply)
		}
	}
	if _, out, errOut := runCLI(t, append([]string{"doctor"}, flags...)...); !strings.Contains(out, addr) || errOut != "" {
		t.Errorf("doctor did not try the listener:\n%s%s", out, errOut)
	}
	if strings.Contains(h.Log(), "p@ss") || strings.Contains(h.Log(), "p%40ss") {
		t.Error("the log contains the password")
	}
}
