package main

import (
	"context"
	"flag"
	"strings"
	"text/template"
)

const aboutMan = `Prints the manual page in roff format.`

const examplesMan = `holdfast man | man -l -`

// manCommand implements "holdfast man".
func manCommand(*flag.FlagSet) action {
	return func(_ context.Context, _ string, out streams) int {
		err := manPageTemplate.Execute(out.out, struct {
			Version, ExitCodes string
			Commands           []command
		}{buildInfo().Version, exitCodesHelp, commands()})
		return out.report(err)
	}
}

// toRoff converts text to man page markup. Paragraphs are filled; indented lines stay preformatted.
func toRoff(text string) string {
	var out strings.Builder
	preformatted := false
	for line := range strings.Lines(roffEscaper.Replace(text)) {
		line = strings.TrimSuffix(line, "\n")
		if indented := strings.HasPrefix(line, "  "); indented != preformatted && line != "" {
			preformatted = indented
			out.WriteString(map[bool]string{true: ".nf\n", false: ".fi\n"}[preformatted])
		}
		if line == "" {
			line = ".PP"
		} else if strings.ContainsAny(line[:1], ".'") {
			line = `\&` + line
		}
		out.WriteString(line + "\n")
	}
	if preformatted {
		out.WriteString(".fi\n")
	}
	return strings.TrimSuffix(out.String(), "\n")
}

var roffEscaper = strings.NewReplacer(`\`, `\e`, "-", `\-`)

var manPageTemplate = template.Must(template.New("").Funcs(template.FuncMap{"roff": toRoff}).Parse(`.TH HOLDFAST 1 "" "holdfast {{roff .Version}}" "User Commands"
.SH NAME
holdfast \- Redis proxy that keeps clients connected during a Sentinel failover
.SH SYNOPSIS
.B holdfast
.I COMMAND
.RI [ OPTION ...]
.SH DESCRIPTION
Applications connect to holdfast as if it were a single Redis server. It learns the current master from the Sentinels,
verifies that node's role, and sends commands to it. During a failover, clients stay connected and their commands
wait for the new master.
.SH COMMANDS
{{- range .Commands}}
.SS holdfast {{.Name}}{{with .Operand}} {{roff .}}{{end}}
{{roff .About}}
{{- range .Options}}
.TP
\fB{{roff .Name}}\fR{{with .Value}} \fI{{roff .}}\fR{{end}}
{{roff .About}}
{{- end}}
.PP
{{roff .ExampleSection}}
{{- end}}
.SH EXIT STATUS
{{roff .ExitCodes}}
.SH ENVIRONMENT
.TP
.B HOLDFAST_HEALTH
The address of the health server (health.address). Commands that query a running holdfast connect to it.
.TP
.B HOLDFAST_SENTINELS, HOLDFAST_MASTER, HOLDFAST_REDIS_PASSWORD, ...
Settings that replace the configuration file, or add to it. config.example.yaml says how they are named.
.SH FILES
.TP
.I /etc/holdfast/holdfast.yaml
The configuration file of the systemd service, and the default for all commands.
.TP
.I share/doc/holdfast
The documentation and examples, under /usr or /usr/local.
.SH SEE ALSO
.BR redis\-server (1),
.BR redis\-sentinel (1)
`))
