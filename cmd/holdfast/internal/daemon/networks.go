package daemon

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"hash/crc32"
	"io"
	"math"
	"os"

	"holdfast/config"
)

// Clients can stay in the process of any earlier reload, which has no connection to the serving one.
// So all processes share a file in memory, in which the serving one keeps its listeners' networks.

// networksFileName takes the place of an address in the msgSocket that carries this file. Releases up
// to 6eed6d8 close it like the socket of a removed listener.
const networksFileName = "networks"

// ensureNetworksFile creates the file before a reload, unless this process has inherited it.
func (srv *server) ensureNetworksFile() *os.File {
	if srv.networksFile.Load() == nil {
		f, err := newMemoryFile("holdfast-" + networksFileName)
		srv.logNetworksError(err)
		srv.networksFile.Store(f)
	}
	return srv.networksFile.Load()
}

// publishNetworks is called once the takeover is final, so that a failed reload closes no client.
func (srv *server) publishNetworks() {
	if f := srv.networksFile.Load(); f != nil {
		srv.logNetworksError(writeNetworks(f, srv.cfg.Listeners))
	}
}

func (srv *server) logNetworksError(err error) {
	if err != nil {
		srv.log.Error().Str("reason", err.Error()).Msg("cannot apply networks to the clients that stay with an old process; restart holdfast to close them")
	}
}

// writeNetworks writes a CRC-32 and a line of JSON. The checksum replaces a lock, which a hung process
// would keep.
func writeNetworks(f io.WriterAt, listeners []config.Listener) error {
	byAddress := map[string]config.Networks{}
	for _, l := range listeners {
		byAddress[l.Address] = l.Networks
	}
	line, err := json.Marshal(byAddress)
	if err == nil {
		line = append(line, '\n')
		_, err = f.WriteAt(append(binary.BigEndian.AppendUint32(nil, crc32.ChecksumIEEE(line)), line...), 0)
	}
	return err
}

// readNetworks returns nil if f is nil or empty, or is being written.
func readNetworks(f *os.File) (byAddress map[string]config.Networks) {
	r := bufio.NewReader(io.NewSectionReader(f, 0, math.MaxInt64))
	var sum uint32
	if binary.Read(r, binary.BigEndian, &sum) != nil {
		return nil
	}
	line, err := r.ReadBytes('\n')
	if err != nil || crc32.ChecksumIEEE(line) != sum || json.Unmarshal(line, &byAddress) != nil {
		return nil
	}
	return byAddress
}
