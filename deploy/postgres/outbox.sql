-- The outbox table and its publication, for a migration. `walferry init --print` prints the same for other names, with the role of walferry,
-- and so that it can add a table beside writers. Afterwards `walferry init` creates the slot and the first checkpoint.

CREATE TABLE public.outbox (
    id            uuid         PRIMARY KEY DEFAULT -- a UUIDv7; on Postgres 18 and later: uuidv7()
                  encode(set_bit(set_bit(overlay(uuid_send(gen_random_uuid())
                  PLACING substring(int8send((extract(epoch FROM clock_timestamp()) * 1000)::bigint) FROM 3) FROM 1 FOR 6), 52, 1), 53, 1), 'hex')::uuid,
    aggregatetype varchar(255) NOT NULL, -- names the topic
    aggregateid   varchar(255) NOT NULL, -- the record's key: order is kept per key
    type          varchar(255) NOT NULL,
    payload       json,                  -- the record's value, published as it was written
    walferry_order timestamptz DEFAULT clock_timestamp() -- the age of a row, and its order in a repair
);

-- With Supabase or PostgREST, default privileges may open the table to web clients.
DO $$ DECLARE web name; BEGIN
    FOR web IN SELECT rolname FROM pg_roles WHERE rolname IN ('anon', 'anonymous', 'authenticated', 'web_anon') LOOP
        EXECUTE 'REVOKE ALL ON public.outbox FROM PUBLIC, ' || web;
    END LOOP;
END $$;

-- Only inserts are events: deleting old rows costs nothing on the wire.
CREATE PUBLICATION walferry FOR TABLE public.outbox
    WITH (publish = 'insert', publish_via_partition_root = true);

-- The audit and keep find rows by their age.
CREATE INDEX ON public.outbox (walferry_order);
