import { api } from "../../api/client";
import { useUser } from "../../api/session";
import type { ClusterSetup } from "../../api/types";
import { flynn, option } from "../../text/command";
import { Action } from "../../ui/Action";
import { Advice, Banner } from "../../ui/Banner";
import { Check } from "../../ui/Choice";
import { EmailField, Field } from "../../ui/Form";
import { whyNotDuringMove } from "./Domain";

const PIN_ADVICE = (
  <>
    A client that has pinned the cluster’s own certificate then needs <code>flynn cluster update-pin --clear</code>
  </>
);

export function hasTrustedCertificate({ certificate }: ClusterSetup): boolean {
  return certificate === "automatic" || certificate === "uploaded";
}

function isEnabled({ certificate }: ClusterSetup): boolean {
  return ["pending", "automatic", "failed"].includes(certificate);
}

export function describeCertificates(setup: ClusterSetup): string {
  if (setup.certificate === "uploaded") return "The cluster has a certificate that was uploaded.";
  if (!isEnabled(setup)) return "Browsers warn about the cluster’s own certificate. Get free ones from Let’s Encrypt.";
  if (setup.certificate !== "automatic") return "Automatic certificates are enabled, but have not arrived yet.";
  return setup.has_wildcard
    ? "The wildcard certificate has arrived, and renews by itself."
    : "The certificates have arrived, and renew by themselves.";
}

export function EnableCertificates({ setup }: { setup: ClusterSetup }) {
  const { email } = useUser();

  return (
    <Action
      label={isEnabled(setup) ? "Change authority" : "Enable certificates"}
      disabledReason={whyNotDuringMove(setup)}
      title={isEnabled(setup) ? "Change the certificate authority" : "Enable automatic certificates"}
      description={`The cluster orders and renews certificates for the platform and for all apps below ${setup.domain}. If the internet cannot reach the cluster, add a DNS zone first.`}
      submitLabel="Order certificates"
      command={(value) =>
        flynn(
          "cluster",
          "auto-tls",
          "--agree-tos",
          option("--email", value("contact_email")),
          option("--directory-url", value("directory_url")),
        )
      }
      run={(value) =>
        api.PUT("/cluster/certificates", {
          body: {
            contact_email: value("contact_email").trim(),
            directory_url: value("directory_url").trim(),
            terms_of_service_agreed: Boolean(value("terms_of_service_agreed")),
          },
        })
      }
      success="The cluster orders its certificates."
    >
      <EmailField
        name="contact_email"
        autoComplete="email"
        defaultValue={email}
        hint="The certificate authority gets this address."
      />
      <Field
        name="directory_url"
        label="ACME directory"
        type="url"
        isRequired={false}
        placeholder="https://"
        hint="Leave this empty to keep the present authority, which is Let’s Encrypt at first."
      />
      <Check name="terms_of_service_agreed" required label="I accept the certificate authority’s terms of service" />
      {!isEnabled(setup) && <p className="muted">The new certificates replace the cluster’s own. {PIN_ADVICE}</p>}
    </Action>
  );
}

export function CertificateProgress({ setup: { certificate, certificate_error: error } }: { setup: ClusterSetup }) {
  if (certificate === "failed" || (certificate === "pending" && error)) {
    return (
      <Banner tone="error" title="The order has failed">
        <Advice text={error} />
      </Banner>
    );
  }
  if (certificate === "pending") {
    return (
      <Banner tone="busy" title="Ordering certificates">
        This usually takes less than a minute.
      </Banner>
    );
  }
  if (certificate !== "automatic") return null;

  return (
    <>
      {error && (
        <Banner tone="warning" title="The last renewal has failed">
          <Advice text={error} />
        </Banner>
      )}
      <p className="muted">
        A client that has pinned the former certificate needs <code>flynn cluster update-pin --clear</code>
      </p>
    </>
  );
}
