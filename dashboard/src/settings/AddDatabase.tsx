import { Plus } from "lucide-react";
import { useState } from "react";

import { useApi } from "../api/client";
import { useApp } from "../app/useApp";
import { flynnApp, option } from "../text/command";
import { formatBytes } from "../text/format";
import { Action } from "../ui/Action";
import { Check, SelectField } from "../ui/Choice";
import { Field, type FormValues } from "../ui/Form";
import { addDatabase, ENGINES, whyNotChange } from "./databases";
import { downloadEngine } from "./engineDownload";

const MEGABYTE = 2 ** 20;

function dedicatedSizes(...megabytes: number[]) {
  return megabytes.map((size) => [String(size), `Dedicated, ${formatBytes(size * MEGABYTE)} of memory`] as const);
}

const REDIS_SERVERS = dedicatedSizes(256, 512, 1024, 4096);
const OTHER_SERVERS = [["", "Shared with other apps"] as const, ...dedicatedSizes(1024, 2048, 4096, 8192)];

function serverOptions(value: FormValues) {
  if (!value("megabytes")) return undefined;
  return { dedicated: true, memory_bytes: Number(value("megabytes")) * MEGABYTE, cache: Boolean(value("cache")) };
}

function flags(value: FormValues): string[] {
  const memory = value("megabytes") ? ["--dedicated", "--memory", `${value("megabytes")}MB`] : [];
  return [...option("--as", value("name")), ...memory, ...(value("cache") ? ["--cache"] : [])];
}

export function AddDatabase() {
  const app = useApp();
  const [progress, setProgress] = useState("");

  async function add(value: FormValues) {
    await downloadEngine(app, value("provider"), setProgress).finally(() => setProgress(""));
    await addDatabase(app, value("provider"), value("name"), serverOptions(value));
  }

  return (
    <Action
      label="Add database"
      icon={Plus}
      disabledReason={whyNotChange(app)}
      title="Add a database"
      description="Flynn creates an empty database, and restarts the app with its variables. New servers take a moment to start."
      submitLabel="Add database"
      command={(value) => flynnApp(app, "resource", "add", value("provider"), flags(value))}
      run={add}
      success="Added the database."
    >
      <EngineFields />
      <Field
        name="name"
        label="Name"
        isRequired={false}
        hint="A name tells databases apart: ANALYTICS gives ANALYTICS_DATABASE_URL."
      />
      {progress && (
        <p className="hint" role="status">
          {progress}
        </p>
      )}
    </Action>
  );
}

function EngineFields() {
  const providers = useApi("get", "/providers").data?.map(({ name }) => name ?? "") ?? ["postgres"];
  const [provider, setProvider] = useState("postgres");
  const isRedis = provider === "redis";

  return (
    <>
      <SelectField
        name="provider"
        label="Kind"
        options={providers}
        value={provider}
        onChange={(event) => setProvider(event.target.value)}
      />
      {provider in ENGINES && (
        <SelectField
          key={provider}
          name="megabytes"
          label="Servers"
          options={isRedis ? REDIS_SERVERS : OTHER_SERVERS}
        />
      )}
      {isRedis && (
        <Check name="cache" label="Use it as a cache" hint="It evicts old keys, and is empty after each restart." />
      )}
    </>
  );
}
