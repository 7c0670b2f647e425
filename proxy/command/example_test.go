package command_test

import (
	"fmt"

	"holdfast/proxy/command"
	"holdfast/resp"
)

// Routes are derived from the server's COMMAND reply. A command that is not listed there needs a
// dedicated connection.
func ExampleTable_Lookup() {
	table := command.ParseTable([]byte("*1\r\n*7\r\n$3\r\nget\r\n:2\r\n*2\r\n+readonly\r\n+fast\r\n:1\r\n:1\r\n:1\r\n*2\r\n+@read\r\n+@string\r\n"))
	for _, words := range [][]string{{"GET", "k"}, {"SUBSCRIBE", "news"}, {"NEWCOMMAND"}} {
		route := table.Lookup(command.Encode(words...))
		fmt.Printf("%s: pin=%q reads=%v\n", words[0], route.Pin, route.Reads)
	}
	// Output:
	// GET: pin="none" reads=true
	// SUBSCRIBE: pin="subscribe" reads=false
	// NEWCOMMAND: pin="unknown_command" reads=false
}

// Commands that one server has accepted are replayed on the next connection.
func ExampleState_Replay() {
	state := new(command.State)
	for _, words := range [][]string{{"SELECT", "3"}, {"CLIENT", "SETNAME", "worker-1"}, {"SELECT", "4"}} {
		accepted := command.Encode(words...)
		state.Accept(command.KindOf(resp.Name(accepted)), accepted)
	}
	for _, step := range state.Replay() {
		fmt.Printf("%s\n", resp.Args(nil, step.Cmd))
	}
	// Output:
	// [CLIENT SETNAME worker-1]
	// [SELECT 4]
}
