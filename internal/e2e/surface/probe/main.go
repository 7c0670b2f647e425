// Command probe reports the parts of the surface that need calls into holdfast's packages.
//
// It is copied into the tree of a release and compiled there, so it uses reflection and only
// names that every release has.
//
//	probe config WORD...   print the facts about keys and variables; WORDs are the candidates
//	probe serve ADDRESS    run the health server on snapshots in which every field is set
package main

import (
	"log"
	"os"
)

func main() {
	log.SetFlags(0)
	switch {
	case len(os.Args) > 2 && os.Args[1] == "config":
		listKeys(os.Args[2:])
		listVariables(os.Args[2:])
	case len(os.Args) == 3 && os.Args[1] == "serve":
		serve(os.Args[2])
	default:
		log.Fatal("usage: probe config WORD... | probe serve ADDRESS")
	}
}
