package config_test

import (
	"fmt"

	"holdfast/config"
)

func ExampleParse() {
	cfg, err := config.Parse([]byte(`
sentinel:
  addresses: [10.0.0.1:26379, 10.0.0.2:26379]
redis:
  password: correct horse
listeners:
  - {address: "0.0.0.0:6379", master: mymaster}
`), nil)
	if err != nil {
		fmt.Println(err)
		return
	}
	fmt.Println(cfg.Listeners[0].Address, cfg.Listeners[0].Master)
	fmt.Println("the default of hold.max_wait:", cfg.Hold.MaxWait)
	fmt.Println("a password that is printed:", cfg.Redis.Password)
	// Output:
	// 0.0.0.0:6379 mymaster
	// the default of hold.max_wait: auto
	// a password that is printed: ***
}

// Parse reports all errors in a file together.
func ExampleParse_errors() {
	_, err := config.Parse([]byte(`
sentinel:
  adresses: [10.0.0.1:26379]
listeners:
  - {address: "0.0.0.0:6379", master: mymaster}
hold:
  max_wait: 3000
`), nil)
	fmt.Println(err)
	// Output:
	// sentinel.adresses: unknown key; valid keys here: addresses, username, password, password_file, tls, poll_interval, timeout, address_map (line 3)
	// hold.max_wait: "3000" needs a unit, because it could mean milliseconds or seconds; add ms or s (line 7)
	// sentinel.addresses: at least one is required, here, in --sentinel or in HOLDFAST_SENTINELS; the other Sentinels are discovered automatically (line 2)
}

// Environment variables are enough for the common case.
func ExampleParse_environment() {
	environment := map[string]string{"HOLDFAST_SENTINELS": "10.0.0.1:26379", "HOLDFAST_MASTER": "mymaster"}
	cfg, err := config.Parse(nil, func(name string) string { return environment[name] })
	fmt.Println(cfg.Listeners[0].Address, cfg.Listeners[0].Master, err)
	// Output: 0.0.0.0:6379 mymaster <nil>
}
