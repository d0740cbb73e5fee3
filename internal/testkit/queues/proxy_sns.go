package queues

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"strings"
)

// serveTopic answers a request to SNS. Each topic has one subscription with raw delivery: the queue with the same name. With the setting
// SubscriptionsConfirmed at 0, it is not listed.
func (p *Proxy) serveTopic(w http.ResponseWriter, in *http.Request) {
	arn := in.FormValue("TopicArn")
	r := Request{
		Action: in.FormValue("Action"), Signature: in.Header.Get("Authorization"),
		QueueURL: URLOf(p.Server, arn[strings.LastIndex(arn, ":")+1:]), Entries: entriesIn(in.Form),
	}
	fault := p.faultOf(r)
	size := 0
	for _, e := range r.Entries {
		size += e.Size()
	}
	if size > p.number("MaximumMessageSize", 256<<10) {
		fault.Code = cmp.Or(fault.Code, "BatchRequestTooLong")
	}
	if fault.Code != "" {
		w.WriteHeader(cmp.Or(fault.Status, http.StatusBadRequest))
		fmt.Fprint(w, element("ErrorResponse", element("Error", element("Code", fault.Code)+element("Message", PlantedInAnswer))))
		return
	}
	result, err := p.topicResult(context.WithoutCancel(in.Context()), r, fault)
	if err != nil || fault.LoseAnswer {
		panic(http.ErrAbortHandler)
	}
	fmt.Fprint(w, element(r.Action+"Response", element(r.Action+"Result", result)))
}

func (p *Proxy) topicResult(ctx context.Context, r Request, fault Fault) (string, error) {
	switch r.Action {
	case "GetTopicAttributes":
		entries := element("entry", element("key", "FifoTopic")+element("value", isFIFO(r.QueueURL)))
		if limit := p.number("MaximumMessageSize", 0); limit > 0 { // SNS does not report its default
			entries += element("entry", element("key", "MaximumMessageSize")+element("value", limit))
		}
		if policy := p.setting("ArchivePolicy"); policy != "" {
			entries += element("entry", element("key", "ArchivePolicy")+element("value", policy))
		}
		return element("Attributes", entries), nil
	case "ListSubscriptionsByTopic":
		if p.setting("SubscriptionsConfirmed") == "0" {
			return element("Subscriptions", ""), nil
		}
		return element("Subscriptions", element("member", element("SubscriptionArn", ARNOf("topic:1")))), nil
	}
	_, answer, err := p.send(ctx, r, fault)
	return listOf(answer, "Successful", "MessageId") + listOf(answer, "Failed", "Code"), err
}

func element(name string, content any) string { return fmt.Sprintf("<%s>%v</%[1]s>", name, content) }

// listOf returns a list in an answer of SQS as XML, with the id and one more field of each entry.
func listOf(answer object, name, field string) string {
	entries, _ := answer[name].([]any)
	var members strings.Builder
	for _, e := range entries {
		members.WriteString(element("member", element("Id", e.(object)["Id"])+element(field, e.(object)[field])))
	}
	return element(name, members.String())
}

// entriesIn returns the entries of PublishBatch.
func entriesIn(form url.Values) (entries []Entry) {
	for _, at := range prefixesIn(form, "PublishBatchRequestEntries.member", "Id") {
		e := Entry{
			ID: form.Get(at + "Id"), Body: form.Get(at + "Message"), MessageAttributes: map[string]Attribute{},
			Group: form.Get(at + "MessageGroupId"), DeduplicationID: form.Get(at + "MessageDeduplicationId"),
		}
		for _, at := range prefixesIn(form, at+"MessageAttributes.entry", "Name") {
			e.MessageAttributes[form.Get(at+"Name")] = Attribute{form.Get(at + "Value.DataType"), form.Get(at + "Value.StringValue")}
		}
		entries = append(entries, e)
	}
	return entries
}

// prefixesIn returns the prefix of the keys of each member of a list. All members have that field.
func prefixesIn(form url.Values, list, field string) (prefixes []string) {
	for {
		prefix := fmt.Sprintf("%s.%d.", list, len(prefixes)+1)
		if !form.Has(prefix + field) {
			return prefixes
		}
		prefixes = append(prefixes, prefix)
	}
}
