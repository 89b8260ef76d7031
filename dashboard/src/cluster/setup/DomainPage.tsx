import { Section } from "../../ui/Page";
import { Loaded } from "../../ui/States";
import { useSetup } from "../queries";
import { CertificateProgress, describeCertificates, EnableCertificates } from "./Certificates";
import { DnsZones } from "./DnsZones";
import { describeDomain, MoveDomain, MoveProgress } from "./Domain";

export function DomainPage() {
  const { data, error, refetch } = useSetup();

  // The dashboard's former address refuses all requests after a move. The page must still show the new address.
  return (
    <Loaded query={{ data, refetch, error: data?.next_domain ? null : error }}>
      {(setup) => (
        <>
          <Section title="Domain" description={describeDomain(setup)} actions={<MoveDomain setup={setup} />}>
            <MoveProgress setup={setup} />
          </Section>
          <Section
            title="Certificates"
            description={describeCertificates(setup)}
            actions={<EnableCertificates setup={setup} />}
          >
            <CertificateProgress setup={setup} />
          </Section>
          <DnsZones setup={setup} />
        </>
      )}
    </Loaded>
  );
}
