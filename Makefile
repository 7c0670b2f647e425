# For users:       make demo, make test, make build, make install, make release
# For developers:  make check (what CI runs), make test-full, make fuzz, make bench, make chaos,
#                  make soak, make compare, make reference
#
# Tests and tools run real Redis processes on loopback. On Debian and Ubuntu each target installs
# what it needs: demo and test only Redis, the others what make deps lists.

SHELL       := bash
.SHELLFLAGS := -euo pipefail -c
.ONESHELL:
.DEFAULT_GOAL := build

VERSION ?= $(shell git describe --tags --always --dirty 2>/dev/null || echo unknown)
COMMIT  ?= $(shell git rev-parse --short=12 HEAD 2>/dev/null || echo unknown)

PROGRAM ?= bin/holdfast
PREFIX  ?= /usr/local

FUZZTIME    ?= 30s
NFPM        := github.com/goreleaser/nfpm/v2/cmd/nfpm@v2.47.0
KUSTOMIZE   := sigs.k8s.io/kustomize/kustomize/v5@v5.6.0
STATICCHECK := honnef.co/go/tools/cmd/staticcheck@v0.8.2

# For a user who is not root Debian leaves out these two, where haproxy and ip are.
export PATH := $(PATH):/usr/sbin:/sbin:$(or $(XDG_CACHE_HOME),$(HOME)/.cache)/holdfast/tools

.PHONY: build install test test-full check lint format vet cross staticcheck reference redis deps demo bench chaos soak compare fuzz manifests image release clean

COMPILE = CGO_ENABLED=0 go build -trimpath -ldflags "-s -w -X main.version=$(VERSION) -X main.commit=$(COMMIT)"

build:
	$(COMPILE) -o $(PROGRAM) ./cmd/holdfast

# Rebuilt only when it is out of date, so that "make build && sudo make install" needs no Go as root.
$(PROGRAM): go.mod go.sum $(shell find . -name '*.go' -not -name '*_test.go' -o -name page.html)
	$(COMPILE) -o $@ ./cmd/holdfast

install: $(PROGRAM)
	@prefix="$(PREFIX)"
	prefix=$${prefix/#\~/$$HOME}
	root="$(DESTDIR)$$prefix"
	put() { install -D -m 0644 /dev/stdin "$$root/$$1"; }
	install -D -m 0755 $(PROGRAM) "$$root/bin/holdfast"
	$(PROGRAM) man | put share/man/man1/holdfast.1
	$(PROGRAM) completion bash | put share/bash-completion/completions/holdfast
	$(PROGRAM) completion zsh | put share/zsh/site-functions/_holdfast
	$(PROGRAM) completion fish | put share/fish/vendor_completions.d/holdfast.fish
	sed -e 1,2d -e "s,/usr/local/bin,$$prefix/bin," deploy/holdfast.service | put lib/systemd/system/holdfast.service
	for file in LICENSE config.example.yaml deploy/holdfast.service.d/vip.conf; do put "share/doc/holdfast/$${file##*/}" <$$file; done
	echo "installed $$root/bin/holdfast"

# ARGS="-v -run Reload ./cmd/holdfast" selects tests and prints their times. See CONTRIBUTING.md.
SUITE = CGO_ENABLED=0 go run -trimpath ./internal/suite/cmd

test: redis
	$(SUITE) $(ARGS)

test-full: deps
	$(SUITE) -full $(ARGS)

check:
	for target in lint test test-full; do $(MAKE) --no-print-directory $$target; done

lint: format vet cross staticcheck

format:
	@unformatted=$$(gofmt -l .)
	[ -z "$$unformatted" ] || { echo "not formatted (gofmt -w):"; echo "$$unformatted"; exit 1; }

vet:
	go vet ./...
	go -C internal/clients/go vet .

# The data path needs Linux; everything else is to build where people develop.
cross:
	GOARCH=arm64 go build ./...
	GOOS=darwin GOARCH=arm64 go vet ./...

staticcheck:
	go run $(STATICCHECK) ./...

# Compose file and Kubernetes manifests against their schemas. The first time it builds for minutes.
manifests:
	go run $(KUSTOMIZE) build deploy/kubernetes | go -C internal/manifests run . $(CURDIR)/deploy/compose.yaml

# Metrics, events of the log and fields of /status, from the code.
reference:
	go test ./health -run Metrics -rewrite
	go run ./internal/reference

# A Sentinel is the same program, and Valkey does as well.
redis:
	@command -v valkey-server >/dev/null || internal/redistest/install.sh redis-server:redis-server

deps:
	@internal/redistest/install.sh redis-server:redis-server redis-cli:redis-tools openssl:openssl \
		haproxy:haproxy nutcracker:nutcracker keepalived:keepalived ip:iproute2 tcpdump:tcpdump \
		zsh:zsh fish:fish mandoc:mandoc chromium:chromium node:nodejs npm:npm cc:gcc \
		/usr/include/hiredis/hiredis.h:libhiredis-dev '/etc/php/*/mods-available/redis.ini:php-redis' \
		/usr/lib/python3/dist-packages/redis:python3-redis '/usr/share/rubygems-integration/all/gems/redis-*:ruby-redis' \
		sidekiq:ruby-sidekiq
	if ! internal/redistest/fetch.sh; then
		echo "not all newer servers could be fetched; what runs here runs with those at hand"
		[ "$${CI:-}" != true ]
	fi
	if ! internal/redistest/unpack.sh prometheus promtool prometheus; then
		echo "no Prometheus: alerts and dashboard are not tested"
		[ "$${CI:-}" != true ]
	fi

	cd internal/clients/node
	if [ package-lock.json -nt node_modules ] && ! npm ci --silent --no-audit --no-fund; then
		echo "no client libraries for Node.js: they are not tested"
		[ "$${CI:-}" != true ]
	fi

# Under a minute: a failover from both sides, with figures. It needs Redis and nothing else. With a newer
# server, as chaos and soak, after make deps: ARGS="-server valkey-9". The demo's Redis client takes long to
# compile. That is done at the same time as holdfast, and not after it.
demo: redis
	@$(COMPILE) -o bin/ ./cmd/holdfast ./internal/demo
	bin/demo $(ARGS)

# About 15 minutes; ARGS="-classes c50,c500 -rounds 3" for less. See docs/performance.md.
bench: deps build
	go run ./internal/bench -holdfast bin/holdfast -json bin/bench.json $(ARGS)

# 17 minutes; all of it, ARGS="-runs 10 -release confirmed,promoted", takes two hours. See docs/failover.md.
chaos: deps build
	go run ./internal/chaos/cmd -holdfast bin/holdfast -results bin/chaos.jsonl $(ARGS)

# 10 minutes; ARGS="-duration 1h -clients 200". Every client checks every reply
# against what it alone can expect, while the master changes. ARGS=-failovers: 300
# planned failovers with each failover.release, and no acknowledged write missing; 80
# minutes. ARGS="-failovers=20 -release promoted" for less. ARGS=-reload: another
# holdfast takes over each second. ARGS="-reads replicas": all that clients only
# read comes from replicas. ARGS=-crashes: 50 masters killed or frozen while the replicas lag, with each
# setting of acknowledge; 4 minutes.
soak: deps build
	go run ./internal/soak/cmd $(ARGS)

# 10 minutes; ARGS="-duration 1h -server valkey-9 -mode dedicated". The same is said
# at random to a server and, through holdfast, to its equal: so must the answers be.
compare: deps
	go run ./internal/compare/cmd $(ARGS)

# Without minimizing, which ends the worker where coverage differs from run to run
# (golang/go#52569), as it does between processes that talk.
fuzz:
	@grep -rlE '^func Fuzz' --include=*_test.go . | xargs -n1 dirname | sort -u | while read -r dir; do
		for target in $$(grep -hoE '^func Fuzz\w+' $$dir/*_test.go | cut -c6-); do
			go test -run '^$$' -fuzz "^$$target\$$" -fuzztime $(FUZZTIME) -fuzzminimizetime 0x $$dir
		done
	done

image:
	docker build --build-arg VERSION=$(VERSION) --build-arg COMMIT=$(COMMIT) -t holdfast:$(VERSION) -t holdfast:latest .

# For each machine a .deb, and an archive of the same files, with checksums, in dist/. Its version
# sorts as Debian does: v1.2.0-rc1 before v1.2.0, and that before the commits after it. Before there
# is a version in the history the package has the date of the commit for one.
release: export SOURCE_DATE_EPOCH = $(shell git log -1 --format=%ct)
release: export DEB_VERSION = $(if $(filter v%,$(VERSION)),$(shell sed -E 's/^v//; s/-([0-9]+)-g/+\1.g/; s/-/~/g' <<<'$(VERSION)'),0~$(shell git log -1 --format=%cd --date=format:%Y%m%d%H%M).$(COMMIT))
release: export MAINTAINER ?= $(shell git log -1 --format='%cn <%ce>')
release: build
	@rm -rf dist && mkdir dist
	for ARCH in amd64 arm64; do
		export ARCH ROOT=dist/root
		GOARCH=$$ARCH $(MAKE) --no-print-directory build PROGRAM=dist/holdfast
		deploy/package/root.sh dist/holdfast $$ROOT
		go run $(NFPM) package --config deploy/package/nfpm.yaml --packager deb --target dist/
		tar --sort=name --owner=0 --group=0 --numeric-owner --mtime=@$$SOURCE_DATE_EPOCH -C $$ROOT/usr -cf - . | gzip -9n >dist/holdfast_linux_$$ARCH.tar.gz
		rm -r $$ROOT dist/holdfast
	done
	cd dist && sha256sum * >SHA256SUMS && cat SHA256SUMS

clean:
	rm -rf bin dist
