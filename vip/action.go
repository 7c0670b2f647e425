package vip

// kind is the type of an action.
type kind int

// A master's advertisement always follows a take or a refresh, so that it is never sent without
// the addresses. The only exception is the last advertisement of a master that yields.
const (
	take     kind = iota // put the addresses on the interface with a new lease, including those already there
	refresh              // renew the lease of the addresses
	send                 // send an advertisement
	announce             // announce every address, by gratuitous ARP or unsolicited neighbour advertisement
	leave                // close the clients' connections to the addresses
	drop                 // remove the addresses from the interface, if present
	inquire              // request a check whether this node reaches the Redis master now
	request              // ask the master for the addresses and its clients
	enter                // log a new state and run its notify command
	alarm                // log, at a limited rate, an error that an operator must look into
)

// action is one step that the machine requests. The actions in a list are carried out in order.
// If a take or refresh fails, the rest of the list is skipped. If a send fails, the rest is
// still carried out. Either way the machine is then told: by slept if the lease was too old to
// refresh, else by failed.
type action struct {
	kind   kind
	advert advert // for send
	state  State  // for enter
	alarm  string // for alarm: its name
	why    string // for enter and alarm
}

// The alarms.
const (
	twoOwners    = "two_owners"    // another router remains master although it receives, or should receive, this node's advertisements
	duplicate255 = "duplicate_255" // two routers are configured with priority 255, which only one may have
	strayAddress = "stray_address" // another process has added an address to the interface, or another interface has it, too
	addressList  = "address_list"  // another router advertises other addresses; version 3 only
)

func (m *machine) do(k kind) { m.actions = append(m.actions, action{kind: k}) }

// say sends an advertisement with this priority.
func (m *machine) say(priority int) {
	m.actions = append(m.actions, action{kind: send, advert: advert{
		version: m.vip.Version, routerID: m.vip.RouterID, priority: priority, interval: m.own(),
		addresses: m.vip.Addresses, password: string(m.vip.Password),
	}})
}

func (m *machine) raise(name, why string) {
	m.alarms[name]++
	m.actions = append(m.actions, action{kind: alarm, alarm: name, why: why})
}
