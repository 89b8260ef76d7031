import { useState } from "react";

import { useApi } from "../api/client";
import { useUser } from "../api/session";
import { Check } from "../ui/Choice";
import { Field, type FormValues } from "../ui/Form";

/** Returns the fields of a route that the chosen certificate sets. */
export function readCertificate(value: FormValues, domain: string) {
  return {
    managed_certificate_domain: value("certificate") === "automatic" ? domain : "",
    tls_cert: value("tls_cert"),
    tls_key: value("tls_key"),
  };
}

export function certificateOptions(value: FormValues): string[] {
  if (value("certificate") === "automatic") return ["--auto-tls"];
  return value("certificate") === "upload" ? ["-c", "certificate.pem", "-k", "key.pem"] : [];
}

export function CertificateFields({ isNewDomain = false }: { isNewDomain?: boolean }) {
  // Only administrators may ask. Other people learn from the controller's answer to the form.
  const acme = useApi("get", "/acme/config", undefined, { enabled: useUser().is_admin });
  const isAcmeOff = acme.isSuccess && !acme.data.enabled;
  const [chosen, setChosen] = useState<string>();
  const fallback = isNewDomain ? "cluster" : "upload";
  const kind = chosen ?? (isAcmeOff ? fallback : "automatic");

  const radio = (value: string) => ({
    type: "radio",
    name: "certificate",
    value,
    checked: kind === value,
    onChange: () => setChosen(value),
  });

  return (
    <>
      <fieldset>
        <legend>Certificate for HTTPS</legend>
        <Check
          {...radio("automatic")}
          disabled={isAcmeOff}
          label="Automatic"
          hint={
            isAcmeOff
              ? "To turn this on, enable certificates under Cluster, in the tab Domain."
              : "Flynn orders and renews a certificate once the domain points here."
          }
        />
        <Check {...radio("upload")} label="My own certificate" />
        {isNewDomain && (
          <Check
            {...radio("cluster")}
            label="The cluster's certificate"
            hint="It covers only names below the cluster's domain."
          />
        )}
      </fieldset>
      {kind === "upload" && (
        <>
          <Field name="tls_cert" label="Certificate chain" rows={3} hint="Both fields take the PEM format." />
          <Field name="tls_key" label="Private key" rows={3} />
        </>
      )}
    </>
  );
}
