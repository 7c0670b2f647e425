package resp_test

import (
	"fmt"

	"holdfast/resp"
)

// Two pipelined commands arrive in three reads. The second read ends the first command and starts
// the second. The scanner keeps its position between reads.
func ExampleRequest() {
	var request resp.Request
	for _, read := range []string{"*2\r\n$3\r\nGE", "T\r\n$1\r\nk\r\nPI", "NG\r\n"} {
		for rest := []byte(read); len(rest) > 0; {
			n, done, err := request.Scan(rest)
			fmt.Printf("%q done=%v %v\n", rest[:n], done, err)
			rest = rest[n:]
		}
	}
	// Output:
	// "*2\r\n$3\r\nGE" done=false <nil>
	// "T\r\n$1\r\nk\r\n" done=true <nil>
	// "PI" done=false <nil>
	// "NG\r\n" done=true <nil>
}

// A reply is one frame, including all nested values.
func ExampleReply() {
	var reply resp.Reply
	stream := []byte("*2\r\n:1\r\n*1\r\n+two\r\n$5\r\nthree\r\n")
	for len(stream) > 0 {
		n, _, _ := reply.Scan(stream)
		fmt.Printf("%c %q\n", reply.Type(), stream[:n])
		stream = stream[n:]
	}
	// Output:
	// * "*2\r\n:1\r\n*1\r\n+two\r\n"
	// $ "$5\r\nthree\r\n"
}

func ExampleArgs() {
	for _, frame := range [][]byte{resp.AppendRequest(nil, "SET", "k", "a value"), []byte("SET k \"a value\"\r\n")} {
		fmt.Printf("%q\n", resp.Args(nil, frame))
	}
	// Output:
	// ["SET" "k" "a value"]
	// ["SET" "k" "a value"]
}

func ExampleElements() {
	for element := range resp.Elements([]byte("*3\r\n$6\r\nmaster\r\n:42\r\n*0\r\n")) {
		text, isText := resp.String(element)
		number, isNumber := resp.Int(element)
		fmt.Printf("%q %v, %v %v\n", text, isText, number, isNumber)
	}
	// Output:
	// "master" true, 0 false
	// "" false, 42 true
	// "" false, 0 false
}
