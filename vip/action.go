package vip

// actionKind is the type of an action.
type actionKind int

// A master's advert always follows actionAddAddrs or actionRefreshLease, so it is never sent
// without the addresses. The only exception is the last advert of a master that steps down.
const (
	actionAddAddrs     actionKind = iota // add the addresses with a new lease, even if already present
	actionRefreshLease                   // renew the lease of the addresses
	actionSendAdvert                     // send an advert
	actionAnnounce                       // announce each address by gratuitous ARP or unsolicited neighbour advertisement
	actionCloseClients                   // close the client connections to the addresses
	actionRemoveAddrs                    // remove the addresses from the interface, if present
	actionCheckFitness                   // request an immediate check that this node can reach the Redis master
	actionRequestYield                   // ask the master to yield the addresses and its clients
	actionEnterState                     // log a new state and run its notify command
	actionAlarm                          // log an error that needs an operator's attention (rate-limited)
)

// action is one step that the state machine asks the router to run. Actions run in order. If adding
// the addresses or refreshing the lease fails, the remaining actions are skipped; if sending fails,
// they still run. After a failure the router calls onStall if the lease was too old to refresh, and
// onActionFailed otherwise.
type action struct {
	kind   actionKind
	advert advert // for actionSendAdvert
	state  State  // for actionEnterState
	alarm  string // for actionAlarm: the alarm's name
	reason string // for actionEnterState and actionAlarm
	warn   bool   // for actionEnterState: log at level warn instead of info
}

// Alarm names, as used in Stats.Alarms.
const (
	alarmTwoOwners    = "two_owners"    // another router stays master although this node's adverts should make it step down
	alarmDuplicate255 = "duplicate_255" // two routers have priority 255, which only one may have
	alarmStrayAddress = "stray_address" // a virtual address was added by another process, or is also on another interface or host
	alarmAddressList  = "address_list"  // another router advertises a different address list; version 3 only
)

func (m *machine) emit(k actionKind) { m.actions = append(m.actions, action{kind: k}) }

// sendAdvert emits an advert with the given priority.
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
