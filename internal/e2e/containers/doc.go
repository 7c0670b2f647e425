// Package containers tests the image, the Compose file and the rendered pods in a container engine.
// Its tests have the build tag "containers". Run them with "make test-containers".
package containers
