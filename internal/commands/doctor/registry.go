package doctor

import (
	"context"

	"github.com/walferry/walferry/internal/config"
)

// checkSchemas checks the schema registry for each source that uses it.
func (p *postgres) checkSchemas(ctx context.Context) {
	const name = "schemas"
	type use struct {
		schema config.Schema
		topic  string
	}
	routes, checked := p.DB.RouteConfig().Sources, map[use]bool{}
	for i, r := range p.DB.Database.Sources() {
		for _, topic := range routes[i].Patterns() {
			if r.Schema.Type == "" || config.IgnoresTopic(&p.DB.Database, topic) || checked[use{r.Schema, topic}] {
				continue
			}
			checked[use{r.Schema, topic}] = true
			if subjects, err := p.DB.Schema(r.Schema).Check(ctx, topic); err != nil {
				p.Fail(name, "walferry stops at the first event for topic "+topic, err, "start the registry, or correct schema_registry.url")
			} else {
				p.OK(name, "subjects in the registry for topic %s: %d", topic, len(subjects))
			}
		}
	}
}
