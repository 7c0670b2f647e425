package main

import (
	"context"
	"flag"
	"fmt"
	"strings"
	"text/template"
)

const aboutCompletion = `Prints a shell script that completes commands, flags and file names.`

const examplesCompletion = `holdfast completion bash > /etc/bash_completion.d/holdfast
holdfast completion zsh > /usr/local/share/zsh/site-functions/_holdfast
holdfast completion fish > /etc/fish/completions/holdfast.fish`

// completionCommand implements "holdfast completion".
func completionCommand(*flag.FlagSet) action {
	return func(_ context.Context, shell string, out streams) int {
		script := completionTemplates.Lookup(shell)
		if script == nil {
			fmt.Fprintf(out.err, "holdfast: unknown shell %q; the supported shells are bash, zsh and fish\n", shell)
			return exitUsage
		}
		return out.report(script.Execute(out.out, commands()))
	}
}

// Choices returns the allowed values of the operand, or nil if it is a file or a free-form name.
func (c command) Choices() []string {
	if strings.Contains(c.Operand, "|") {
		return strings.Split(c.Operand, "|")
	}
	return nil
}

// completionTemplates has one template per shell. A flag's argument is completed only if it is a
// file.
var completionTemplates = template.Must(template.New("").Funcs(template.FuncMap{
	"file":   func(value string) bool { return strings.Trim(value, "[]") == "FILE" },
	"join":   strings.Join,
	"dashes": func(o option) string { return strings.TrimLeft(o.Name, "-") },
	"quote":  func(text string) string { return "'" + strings.ReplaceAll(text, "'", `'\''`) + "'" },
	"plain":  strings.NewReplacer("[", "(", "]", ")").Replace,
}).Parse(`
{{- define "bash" -}}
# bash completion for holdfast
_holdfast() {
	local words="" files="" word=${COMP_WORDS[COMP_CWORD]}
	if [ "$COMP_CWORD" = 1 ]; then
		words="help{{range .}} {{.Name}}{{end}}"
	else
		case "${COMP_WORDS[1]} ${COMP_WORDS[COMP_CWORD-1]}" in
		{{- range $c := .}}{{range .Options}}{{if .Value}}
		"{{$c.Name}} {{.Name}}") {{if file .Value}}files=1{{else}}return{{end}} ;;
		{{- end}}{{end}}
		"{{.Name}} "*) words="{{range .Choices}} {{.}}{{end}}{{range .Options}} {{.Name}}{{end}}"{{if file .Operand}} files=1{{end}} ;;
		{{- end}}
		esac
	fi
	COMPREPLY=($(compgen -W "$words" -- "$word"))
	if [ "$files" ] && [ "${word#-}" = "$word" ]; then
		compopt -o filenames
		mapfile -t -O "${#COMPREPLY[@]}" COMPREPLY < <(compgen -f -- "$word")
	fi
}
complete -F _holdfast holdfast
{{end}}

{{- define "zsh" -}}
#compdef holdfast
local -a commands=(
{{- range .}}
	{{quote (print .Name ":" (plain .Brief))}}
{{- end}}
)
if (( CURRENT == 2 )); then
	_describe command commands
	return
fi
shift words
(( CURRENT-- ))
case $words[1] in
{{- range .}}
{{.Name}}) _arguments
	{{- range .Options}} {{quote (print .Name "[" (plain .About) "]" (and .Value (print ":" .Value ":" (or (and (file .Value) "_files") " "))))}}{{end}}
	{{- if file .Operand}} '1:file:_files'{{end}}
	{{- with .Choices}} '1:one of:({{join . " "}})'{{end}} ;;
{{- end}}
esac
{{end}}

{{- define "fish" -}}
# fish completion for holdfast
complete -c holdfast -f
{{- range $c := .}}
complete -c holdfast -n __fish_use_subcommand -a {{.Name}} -d {{quote .Brief}}
{{- range .Options}}
complete -c holdfast -n '__fish_seen_subcommand_from {{$c.Name}}' {{if eq (len .Name) 2}}-s{{else}}-l{{end}} {{dashes .}}
	{{- if file .Value}} -r -F{{else if .Value}} -x{{end}} -d {{quote .About}}
{{- end}}
{{- if file .Operand}}
complete -c holdfast -n '__fish_seen_subcommand_from {{.Name}}' -F
{{- end}}
{{- with .Choices}}
complete -c holdfast -n '__fish_seen_subcommand_from {{$c.Name}}' -a '{{join . " "}}'
{{- end}}
{{- end}}
{{end}}`))
