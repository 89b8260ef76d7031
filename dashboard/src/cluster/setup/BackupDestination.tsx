import { useMutation } from "@tanstack/react-query";
import { Download } from "lucide-react";
import { useState } from "react";

import { api, bodyOf } from "../../api/client";
import { hasOtherBackupKey } from "../../api/refusals";
import type { Schemas } from "../../api/types";
import { flynn } from "../../text/command";
import { Action } from "../../ui/Action";
import { Button } from "../../ui/Button";
import { Check, Radios } from "../../ui/Choice";
import { downloadText } from "../../ui/download";
import { Field, type FormValues } from "../../ui/Form";
import { ErrorNotice } from "../../ui/Notice";

const KEY_FILE = "backup-key.txt";
const KEY_LINE = /^\s*(AGE-SECRET-KEY-1[A-Z0-9]+)\s*$/m;

const STORES = [
  { value: "s3", label: "S3" },
  { value: "gs", label: "Google" },
  { value: "az", label: "Azure" },
] as const;
type Store = (typeof STORES)[number]["value"];

/** The names of the fields are those of the variables that `flynn backup configure` reads. */
const VARIABLES = [
  ...["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"],
  ...["S3_REGION", "S3_ENDPOINT", "S3_ADDRESSING_STYLE", "S3_EC2_ROLE"],
  ...["GCS_CREDENTIALS", "GCS_ATTACHED_SERVICE_ACCOUNT", "GCS_ENDPOINT"],
  ...["AZURE_STORAGE_ACCOUNT", "AZURE_STORAGE_KEY", "AZURE_ENDPOINT"],
];

/** Browsers ignore `autocomplete="off"`, and would fill in the password of the dashboard. */
const SECRET = { type: "password", autoComplete: "new-password" };

function readVariables(value: FormValues): Record<string, string> {
  return Object.fromEntries(VARIABLES.map((name) => [name, value(name).trim()] as const).filter(([, text]) => text));
}

function readUrl(value: FormValues): string {
  return value("url").trim().replace(/\/+$/, "");
}

function command(value: FormValues): string {
  const destination = ["--destination", readUrl(value) || "URL", "--key-file", KEY_FILE];
  const line = flynn("backup", "configure", destination, Boolean(value("replace_key")) && "--replace-key");
  return [...Object.keys(readVariables(value)).map((name) => `${name}=...`), line].join(" ");
}

export function SetDestination({ settings }: { settings: Schemas["BackupSettings"] }) {
  const present = settings.destination?.url;
  // The key outlives the dialog. A second attempt would otherwise leave the person with two files, of which one is useless.
  const [downloadedKey, setDownloadedKey] = useState("");
  const [hasOtherKey, setHasOtherKey] = useState(false);

  async function save(value: FormValues) {
    const key = KEY_LINE.exec(value("key"))?.[1] ?? downloadedKey;
    if (!key) throw new Error("Download the key first. Without it, no backup can restore a lost cluster.");

    try {
      await api.PUT("/backup-settings", {
        params: { query: { replace_key: Boolean(value("replace_key")) } },
        body: { ...settings, destination: { url: readUrl(value), env: readVariables(value), key } },
      });
    } catch (cause) {
      if (!hasOtherBackupKey(cause)) throw cause;
      setHasOtherKey(true);
      throw new Error("The backups at this destination have another key. Enter that key, or tick “Replace the key”.", {
        cause,
      });
    }
    setDownloadedKey("");
  }

  return (
    <Action
      label={present ? "Change destination" : "Set destination"}
      onOpen={() => setHasOtherKey(false)}
      title="Set the destination of backups"
      description="Give this cluster a folder of its own in a bucket. The cluster checks that it can write, read, list and delete there."
      submitLabel="Save destination"
      command={command}
      run={save}
      success="Saved the destination."
    >
      <StoreFields present={present} />
      <hr />
      <KeyFields hasKey={present !== undefined} downloadedKey={downloadedKey} onDownload={setDownloadedKey} />
      {hasOtherKey && (
        <Check name="replace_key" label="Replace the key" hint="Keep the old key too: the earlier backups need it." />
      )}
    </Action>
  );
}

function StoreFields({ present }: { present?: string }) {
  const [store, setStore] = useState<Store>(
    STORES.find(({ value }) => present?.startsWith(`${value}:`))?.value ?? "s3",
  );
  const example = `${store}://${store === "az" ? "CONTAINER" : "BUCKET"}/FOLDER`;

  return (
    <>
      <div className="toolbar">
        <Radios label="Store" look="segments" options={STORES} value={store} onChange={setStore} />
      </div>
      <Field
        key={store}
        name="url"
        label="Destination"
        placeholder={example}
        defaultValue={present?.startsWith(`${store}:`) ? present : undefined}
        validate={(url) => (new RegExp(`^${store}://[^/]`).test(url.trim()) ? null : `Use the form ${example}.`)}
      />
      {store === "s3" && <S3Fields />}
      {store === "gs" && <GoogleFields />}
      {store === "az" && <AzureFields />}
    </>
  );
}

function S3Fields() {
  const [usesRole, setUsesRole] = useState(false);

  return (
    <>
      {!usesRole && (
        <div className="two-columns">
          <Field name="AWS_ACCESS_KEY_ID" label="Access key id" />
          <Field name="AWS_SECRET_ACCESS_KEY" label="Secret access key" {...SECRET} />
        </div>
      )}
      <div className="two-columns">
        <Field name="S3_REGION" label="Region" isRequired={false} hint="Amazon S3 needs a region." />
        <Field name="S3_ENDPOINT" label="Endpoint" isRequired={false} hint="Other stores need their address." />
      </div>
      <details className="disclosure">
        <summary>More options</summary>
        <div className="stack">
          <Check
            name="S3_EC2_ROLE"
            value="true"
            label="Use the hosts’ EC2 role instead of keys"
            checked={usesRole}
            onChange={() => setUsesRole(!usesRole)}
          />
          <Check name="S3_ADDRESSING_STYLE" value="virtual" label="The store needs the bucket in its host name" />
          {!usesRole && <Field name="AWS_SESSION_TOKEN" label="Session token" isRequired={false} {...SECRET} />}
        </div>
      </details>
    </>
  );
}

function GoogleFields() {
  const [isAttached, setAttached] = useState(false);

  return (
    <>
      {!isAttached && <Field name="GCS_CREDENTIALS" label="Key of the service account, as JSON" rows={3} />}
      <Check
        name="GCS_ATTACHED_SERVICE_ACCOUNT"
        value="true"
        label="Use the service account of the hosts"
        checked={isAttached}
        onChange={() => setAttached(!isAttached)}
      />
      <Field name="GCS_ENDPOINT" label="Endpoint" isRequired={false} />
    </>
  );
}

function AzureFields() {
  return (
    <>
      <div className="two-columns">
        <Field name="AZURE_STORAGE_ACCOUNT" label="Storage account" />
        <Field name="AZURE_STORAGE_KEY" label="Account key" {...SECRET} />
      </div>
      <Field name="AZURE_ENDPOINT" label="Endpoint" isRequired={false} />
    </>
  );
}

interface KeyProps {
  hasKey: boolean;
  downloadedKey: string;
  onDownload: (line: string) => void;
}

const KEY_SOURCES = [
  { value: "new", label: "New key" },
  { value: "saved", label: "I have a key" },
] as const;

function KeyFields({ hasKey, downloadedKey, onDownload }: KeyProps) {
  const [source, setSource] = useState<"new" | "saved">(hasKey ? "saved" : "new");

  const download = useMutation({
    mutationFn: async () => downloadedKey || (await bodyOf(api.POST("/backup-keys"))).line,
    onSuccess(line) {
      downloadText(KEY_FILE, `${line}\n`);
      onDownload(line);
    },
  });

  return (
    <>
      <p>
        <strong>Only the key opens the backups.</strong> Keep it outside of the cluster, for example in a password
        manager. The cluster never shows it again.
      </p>
      <div className="toolbar">
        <Radios label="Key" look="segments" options={KEY_SOURCES} value={source} onChange={setSource} />
        {source === "new" && (
          <Button icon={Download} isPending={download.isPending} onPress={() => download.mutate()}>
            Download key
          </Button>
        )}
      </div>
      {source === "new" ? (
        <>
          <ErrorNotice error={download.error} />
          {downloadedKey && <Check required label={`I have saved ${KEY_FILE} in a safe place`} />}
        </>
      ) : (
        <Field
          name="key"
          label="Content of the key file"
          rows={2}
          placeholder="AGE-SECRET-KEY-1…"
          validate={(text) => (KEY_LINE.test(text) ? null : "The key is a line that starts with AGE-SECRET-KEY-1.")}
        />
      )}
    </>
  );
}
