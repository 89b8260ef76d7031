import { Globe, Plus, ShieldCheck, Trash2 } from "lucide-react";

import { api, ofApp, POLL, useApi } from "../api/client";
import { whyNot } from "../api/permissions";
import type { DomainStatus } from "../api/types";
import { useApp } from "../app/useApp";
import { flynnApp } from "../text/command";
import { Action } from "../ui/Action";
import { Status } from "../ui/Badge";
import { Field, type FormValues } from "../ui/Form";
import { Section } from "../ui/Page";
import { Empty, Loaded } from "../ui/States";
import { Detailed, Table } from "../ui/Table";
import { Time } from "../ui/Time";
import { CertificateFields, certificateOptions, readCertificate } from "./CertificateFields";
import { ofRoute, updateRoute } from "./routes";

const DNS_STATES = {
  here: ["success", "Points here"],
  elsewhere: ["warning", "Points elsewhere"],
  missing: ["error", "No record"],
  unknown: ["neutral", "Cannot check"],
} as const;
const CERTIFICATE_STATES = {
  none: ["warning", "Not covered"],
  cluster: ["success", "From the cluster"],
  uploaded: ["success", "Uploaded"],
  pending: ["busy", "Being ordered"],
  automatic: ["success", "Automatic"],
  failed: ["error", "Order failed"],
} as const;

function addressOf({ domain, path }: DomainStatus): string {
  return domain + path.replace(/\/$/, "");
}

export function DomainsPage() {
  const domains = useApi("get", "/apps/{app}/domains", ofApp(useApp()), POLL);

  return (
    <Section title="Domains" description="Visitors reach the app at these addresses." actions={<AddDomain />}>
      <Loaded query={domains}>
        {(rows) => (
          <Table
            label="Domains"
            rows={rows}
            rowKey={(row) => row.route_id}
            empty={
              <Empty icon={Globe} title="No domains">
                Add a domain to let visitors reach the app.
              </Empty>
            }
            columns={{
              Domain: (row) => <strong>{addressOf(row)}</strong>,
              DNS: (row) => <Dns status={row} />,
              Certificate: (row) => <Certificate status={row} />,
            }}
            actions={(row) => <DomainActions status={row} />}
          />
        )}
      </Loaded>
    </Section>
  );
}

function Dns({ status: { dns, addresses, cname, domain } }: { status: DomainStatus }) {
  const [tone, label] = DNS_STATES[dns];
  return (
    <>
      <Status tone={tone}>{label}</Status>
      {dns === "elsewhere" && <p className="hint">It has {addresses.join(", ")}, which is right behind a CDN.</p>}
      {dns !== "here" && cname && cname !== domain && (
        <p className="hint">
          Point a CNAME record to <code>{cname}</code>
        </p>
      )}
    </>
  );
}

function Certificate({ status }: { status: DomainStatus }) {
  const [tone, label] = CERTIFICATE_STATES[status.certificate];
  const end = status.certificate_expires_at;
  const detail =
    status.certificate === "none"
      ? "Browsers warn about HTTPS."
      : end && (
          <>
            Expiry: <Time value={end} />
          </>
        );
  return (
    <Detailed detail={status.certificate_error || detail}>
      <Status tone={tone}>{label}</Status>
    </Detailed>
  );
}

/** Also accepts an address that was copied from a browser. */
function typedAddress(value: FormValues): string {
  return value("domain")
    .trim()
    .replace(/^https?:\/\/|\/$/g, "");
}

function AddDomain() {
  const app = useApp();

  function add(value: FormValues) {
    const [domain = "", ...segments] = typedAddress(value).split("/");
    const path = segments.map((segment) => `/${decodeURIComponent(segment)}`).join("");
    return api.POST("/apps/{app}/routes", {
      ...ofApp(app),
      body: {
        type: "http",
        service: `${app.name}-web`,
        domain,
        path,
        drain_backends: true,
        ...readCertificate(value, domain),
      },
    });
  }

  return (
    <Action
      label="Add domain"
      icon={Plus}
      disabledReason={whyNot(app, "deploy")}
      title="Add a domain"
      description="Requests for the domain go to the app's web jobs. The list then shows which DNS record you need."
      submitLabel="Add domain"
      command={(value) => flynnApp(app, "route", "add", "http", certificateOptions(value), typedAddress(value))}
      run={add}
      success="Added the domain."
    >
      <Field
        name="domain"
        label="Domain"
        placeholder="www.example.com"
        autoFocus
        validate={(text) =>
          /[?#]/.test(text) ? "Enter a domain, with a path if you like, but without ? and #." : null
        }
      />
      <CertificateFields isNewDomain />
    </Action>
  );
}

function DomainActions({ status }: { status: DomainStatus }) {
  const app = useApp();
  const reason = whyNot(app, "deploy");
  const address = addressOf(status);
  const route = ofRoute(app, status.route_id);
  const reference = `http/${route.params.path.id}`;

  return (
    <>
      <Action
        icon={ShieldCheck}
        disabledReason={reason}
        title={`Change the certificate of ${address}`}
        description="The new certificate replaces the present one."
        submitLabel="Save"
        command={(value) => flynnApp(app, "route", "update", reference, certificateOptions(value))}
        run={(value) => updateRoute(app, status.route_id, readCertificate(value, status.domain))}
        success="Changed the certificate."
      >
        <CertificateFields />
      </Action>
      <Action
        icon={Trash2}
        disabledReason={reason}
        title={`Remove ${address}`}
        description="Visitors can no longer reach the app at this address. The route's options and its certificate are lost."
        submitLabel="Remove domain"
        isDestructive
        command={() => flynnApp(app, "route", "remove", reference)}
        run={() => api.DELETE("/apps/{app}/routes/{kind}/{id}", route)}
        success={`Removed ${address}.`}
      />
    </>
  );
}
