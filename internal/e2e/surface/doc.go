// Package surface checks that programs written against a release keep working.
//
// Its test lists what this tree offers, one fact per line, and fails if a line of a release's
// listing in testdata is missing. Additions pass. The first word of a line is its kind:
//
//	go       an exported name of a package that is not internal
//	key      a configuration key: its values and its default
//	env      an environment variable that holdfast reads, or sets for notify commands
//	command  a subcommand
//	flag     a flag of a subcommand
//	exit     the exit code in one situation
//	route    an HTTP method and path, its content type and parameters
//	json     a field of an HTTP response, or the output of -json
//	metric   a metric's type, labels and fixed label values
//
// Listings are generated from the release's own code and never edited. To add one:
//
//	go test ./internal/e2e/surface -run Releases -record COMMIT
//
// Where 18176ed conflicts with 8f31a87, the later release wins: exceptions.txt has those lines.
package surface
