// Package machine is the state machine that decides which node is master, and which replicas are
// usable. It has no sockets, clock or goroutines; package sentinel supplies them, and its comment
// follows an input through both packages.
//
// Package sentinel exports some of the types here under aliases, so their exported fields and
// methods are public API. What only that package needs from them is a function, such as PublishView.
package machine
