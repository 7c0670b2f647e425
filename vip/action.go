package vip

// actionKind is the type of an action.
type actionKind int

// A master's advertisement always follows a take or a refresh, so that it is never sent without
// the addresses. The only exception is the last advertisement of a master that yields.
const (
	actionAddAddrs     actionKind = iota // put the addresses on the interface with a new lease, including those already there
	actionRefreshLease                   // renew the lease of the addresses
	actionSendAdvert                     // send an advertisement
	actionAnnounce                       // announce every address, by gratuitous ARP or unsolicited neighbour advertisement
	actionCloseClients                   // close the clients' connections to the addresses
	actionRemoveAddrs                    // remove the addresses from the interface, if present
	actionCheckFitness                   // request a check whether this node reaches the Redis master now
	actionRequestYield                   // ask the master for the addresses and its clients
	actionEnterState                     // log a new state and run its notify command
	actionAlarm                          // log, at a limited rate, an error that an operator must look into
)

// action is one step that the machine requests. The actions in a list are carried out in order.
// If a take or refresh fails, the rest of the list is skipped. If a send fails, the rest is
// still carried out. Either way the machine is then told: by slept if the lease was too old to
// refresh, else by failed.
type action struct {
	kind   actionKind
	advert advert // for send
	state  State  // for enter
	alarm  string // for alarm: its name
	reason string // for enter and alarm
}

// The alarms.
const (
	alarmTwoOwners    = "two_owners"    // another router remains master although it receives, or should receive, this node's advertisements
	alarmDuplicate255 = "duplicate_255" // two routers are configured with priority 255, which only one may have
	alarmStrayAddress = "stray_address" // another process has added an address to the interface, or another interface has it, too
	alarmAddressList  = "address_list"  // another router advertises other addresses; version 3 only
)

func (m *machine) emit(k actionKind) { m.actions = append(m.actions, action{kind: k}) }

// sendAdvert sends an advertisement with this priority.
func (m *machine) sendAdvert(priority int) {
	m.actions = append(m.actions, action{kind: actionSendAdvert, advert: advert{
		version: m.vip.Version, routerID: m.vip.RouterID, priority: priority, interval: m.advertInterval(),
		addresses: m.vip.Addresses, password: string(m.vip.Password),
	}})
}

func (m *machine) raiseAlarm(name, reason string) {
	m.alarms[name]++
	m.actions = append(m.actions, action{kind: actionAlarm, alarm: name, reason: reason})
}
