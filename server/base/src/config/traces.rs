//! The settings of distributed tracing, from etcd's flags.

use super::flags::Values;

/// Where spans go, and which calls get them.
#[derive(Clone, Debug, PartialEq)]
pub struct TracesConfig {
    /// URL of the receiver of OTLP over gRPC.
    pub endpoint: String,
    /// The resource attribute `service.name`.
    pub service_name: String,
    /// The resource attribute `service.instance.id`; the member's name by default.
    pub instance_id: String,
    /// The share, from 0 to 1, of the calls without a `traceparent` that are sampled.
    pub sampled_share: f64,
}

const MILLION: u32 = 1_000_000;

/// `None` if tracing is off.
pub(super) fn resolve(values: &Values) -> Result<Option<TracesConfig>, String> {
    if !values.bool("enable-distributed-tracing") {
        return Ok(None);
    }
    if !cfg!(feature = "otlp") {
        let text = "--enable-distributed-tracing needs a build with the default features";
        return Err(text.to_owned());
    }
    let rate = values.signed("distributed-tracing-sampling-rate");
    let Some(rate) = u32::try_from(rate).ok().filter(|rate| *rate <= MILLION) else {
        return Err(format!(
            "--distributed-tracing-sampling-rate is {rate}; give samples per million, 0 to {MILLION}"
        ));
    };
    let address = values.text("distributed-tracing-address");
    let endpoint = format!("http://{}", address.trim_start_matches("http://"));
    if !endpoint
        .parse::<http::Uri>()
        .is_ok_and(|uri| uri.port().is_some())
    {
        return Err(format!(
            "--distributed-tracing-address is {address:?}; give host:port of a receiver without TLS"
        ));
    }
    let instance_id = match values.text("distributed-tracing-instance-id") {
        "" => values.text("name"),
        given => given,
    };
    Ok(Some(TracesConfig {
        endpoint,
        service_name: values.text("distributed-tracing-service-name").to_owned(),
        instance_id: instance_id.to_owned(),
        sampled_share: f64::from(rate) / f64::from(MILLION),
    }))
}
