package config

// ExpandTemplate is for tests that need internal/testkit/redistest, which imports this package.
var ExpandTemplate = expandTemplate
