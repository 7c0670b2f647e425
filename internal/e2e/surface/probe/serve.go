package main

import (
	"context"
	"net/netip"
	"os"
	"reflect"
	"time"

	"github.com/rs/zerolog"

	"holdfast/health"
)

// serve runs the health server on populated snapshots. This exposes the metrics and fields that a
// real process has only after a failover, with TLS or with a virtual address.
func serve(address string) {
	// This program is also compiled against releases that have only the old name.
	var sources health.Below
	fill(reflect.ValueOf(&sources).Elem())
	health.New(address, health.Build{}, sources, zerolog.New(os.Stderr)).Run(context.Background())
}

var skippedFields = map[string]bool{
	"Deputies": true, // an entry with the master's name would replace the master in the status
	"Troubles": true, // their kinds must be valid; the other values already produce enough troubles
}

// fill sets everything exported in v to a value that is not zero. All strings are "x", so that
// names in different snapshots match.
func fill(v reflect.Value) {
	switch v.Type() {
	case reflect.TypeFor[time.Time]():
		v.Set(reflect.ValueOf(time.Date(2020, 1, 1, 0, 0, 0, 0, time.UTC)))
		return
	case reflect.TypeFor[netip.Addr]():
		v.Set(reflect.ValueOf(netip.MustParseAddr("192.0.2.1")))
		return
	}
	switch t := v.Type(); {
	case t.Kind() == reflect.Struct:
		for field, value := range v.Fields() {
			if !skippedFields[field.Name] && (field.IsExported() || field.Anonymous && field.Type.Kind() == reflect.Struct) {
				fill(value)
			}
		}
	case t.Kind() == reflect.Func:
		v.Set(reflect.MakeFunc(t, func([]reflect.Value) (results []reflect.Value) {
			for out := range t.Outs() {
				results = append(results, newFilled(out))
			}
			return results
		}))
	case t.Kind() == reflect.Pointer:
		v.Set(newFilled(t.Elem()).Addr())
	case t.Kind() == reflect.Slice:
		v.Set(reflect.Append(v, newFilled(t.Elem())))
	case t.Kind() == reflect.Array:
		for i := range v.Len() {
			fill(v.Index(i))
		}
	case t.Kind() == reflect.Map:
		v.Set(reflect.MakeMap(t))
		v.SetMapIndex(newFilled(t.Key()), newFilled(t.Elem()))
	case t.Kind() == reflect.String:
		v.SetString("x")
	case t.Kind() == reflect.Bool:
		v.SetBool(true)
	case v.CanInt():
		v.SetInt(1)
	case v.CanUint():
		v.SetUint(1)
	case v.CanFloat():
		v.SetFloat(1)
	}
}

func newFilled(t reflect.Type) reflect.Value {
	v := reflect.New(t).Elem()
	fill(v)
	return v
}
