package config

import "github.com/jackc/pgx/v5"

// EachHost returns settings for each host of config alone, which reach it even if it is a standby.
func EachHost(config *pgx.ConnConfig) (all []*pgx.ConnConfig) {
	for _, host := range hosts(config) {
		one := config.Copy()
		one.Host, one.Port, one.TLSConfig, one.Fallbacks, one.ValidateConnect = host.Host, host.Port, host.TLSConfig, nil, nil
		for _, way := range config.Fallbacks {
			if way != host && way.Host == host.Host && way.Port == host.Port {
				one.Fallbacks = append(one.Fallbacks, way)
			}
		}
		all = append(all, one)
	}
	return all
}
