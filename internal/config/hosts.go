package config

import "github.com/jackc/pgx/v5"

// EachHost returns settings for each host of config alone, which reach it even if it is a standby.
func EachHost(config *pgx.ConnConfig) (all []*pgx.ConnConfig) {
	for i := range hosts(config) {
		// pgx finds a client certificate by the pointer to its TLS settings, so all of these must come from the copy.
		one := config.Copy()
		host := hosts(one)[i]
		fallbacks := one.Fallbacks
		one.Host, one.Port, one.TLSConfig, one.Fallbacks, one.ValidateConnect = host.Host, host.Port, host.TLSConfig, nil, nil
		for _, way := range fallbacks {
			if way != host && way.Host == host.Host && way.Port == host.Port {
				one.Fallbacks = append(one.Fallbacks, way)
			}
		}
		all = append(all, one)
	}
	return all
}
