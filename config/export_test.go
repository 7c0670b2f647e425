package config

// ExpandTemplate is for tests that need internal/redistest, which imports this package.
var ExpandTemplate = expandTemplate
