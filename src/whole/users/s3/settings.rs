//! The simulation's model of the S3 operations on a bucket's settings: its policy, its CORS and
//! lifecycle rules, and whether it allows ACLs. Each operation is a random request, together with
//! the responses that are correct for it.

use std::rc::Rc;

use http::Method;
use jangada_client::AccessKey;
use jangada_files::{BucketSettings, CorsRule, ExpiryRule};
use jangada_s3::internal::signer::xml_date;
use serde_json::json;

use super::buckets::covers;
use super::object::random_bucket;
use super::operation::{ACCESS_DENIED, NOT_IMPLEMENTED, Operation};
use super::reply::Expected;
use super::tags::random_tag;
use crate::history::State;
use crate::journal::EPOCH;
use crate::random::Rng;

const DAY: u64 = 24 * 60 * 60;

/// A change of one setting. The fields are the subresource (such as `cors` in `?cors`), the
/// document to put there or `None` to delete the setting, and a function that makes the same change
/// to the model's settings.
type Setting = (&'static str, Option<String>, Rc<dyn Fn(&mut BucketSettings)>);

/// Draws an operation on the settings of a bucket. `now` is the latest state of the store.
pub(super) fn any(rng: &mut Rng, now: &State, key: &AccessKey) -> Operation {
    let bucket = random_bucket(rng);
    let setting: Setting = match rng.below(20) {
        0..4 => policy(rng, bucket),
        4..9 => lifecycle(rng),
        9..11 => cors(rng),
        11..14 => ownership(rng.chance(0.7)),
        14 => ("policy", None, Rc::new(|it| it.public_read.clear())),
        15 => ("lifecycle", None, Rc::new(|it| it.expiry.clear())),
        16 => ("cors", None, Rc::new(|it| it.cors.clear())),
        _ => return get_cors(bucket),
    };
    set(now, bucket, covers(&key.admin, bucket), setting)
}

/// Generates the operation that puts or deletes a setting. A request that changes nothing succeeds
/// even without admin rights, or at a feature level without bucket settings.
fn set(now: &State, bucket: &'static str, is_admin: bool, setting: Setting) -> Operation {
    let (subresource, document, change) = setting;
    let method = if document.is_some() { Method::PUT } else { Method::DELETE };
    let status = if document.is_some() && subresource != "policy" { 200 } else { 204 };
    let mut set = Operation::within(bucket, method, bucket);
    set.request.parameter(subresource, "").body = document.unwrap_or_default().into();

    let expected_change = Rc::clone(&change);
    let changes_nothing = move |state: &State| {
        let mut settings = state.settings(bucket);
        change(&mut settings);
        settings == state.settings(bucket)
    };
    let is_already_set = changes_nothing.clone();

    // Specify the errors, and then the change of the settings. `has_settings` says whether a
    // state's feature level supports bucket settings.
    set.may_refuse_if(NOT_IMPLEMENTED, |state| !state.has_settings());
    set.refuses_if(ACCESS_DENIED, move |state| !is_admin && !changes_nothing(state));
    set = set.makes(move |it| {
        it.configures(bucket, &*expected_change).then(|| Expected::status(status))
    });
    // Only a request that is allowed to change the settings leaves its outcome in the store, so
    // that a retry gets the same reply.
    set.is_remembered = is_admin && now.has_settings();
    // If the setting has the requested value already, the request may succeed without a change.
    set.answers(move |state| is_already_set(state).then(|| Expected::status(status)))
}

/// Draws a policy that lets anybody read the objects under some prefix.
fn policy(rng: &mut Rng, bucket: &str) -> Setting {
    let prefix = *rng.pick(&["", "a", "dir/"]);
    let document = json!({"Version": "2012-10-17", "Statement": {
        "Effect": "Allow",
        "Principal": "*",
        "Action": "s3:GetObject",
        "Resource": format!("arn:aws:s3:::{bucket}/{prefix}*"),
    }});
    ("policy", Some(document.to_string()), Rc::new(|it| it.public_read = vec![prefix.to_owned()]))
}

/// Draws an expiry rule. Its date is usually the midnight before the start of the run (`EPOCH`), so
/// that the rule is due at once, and otherwise the next midnight.
fn lifecycle(rng: &mut Rng) -> Setting {
    let date = (EPOCH.as_secs() / DAY + u64::from(rng.chance(0.2))) * DAY;
    let prefix = *rng.pick(&["", "", "a"]);
    let (tags, tag_xml) = random_tag(rng);
    let document = format!(
        "<LifecycleConfiguration><Rule><ID>old</ID><Status>Enabled</Status>\
         <Filter><And><Prefix>{prefix}</Prefix>{tag_xml}</And></Filter>\
         <Expiration><Date>{}</Date></Expiration></Rule></LifecycleConfiguration>",
        xml_date(date)
    );
    let mut rule = ExpiryRule::default();
    rule.id = "old".to_owned();
    rule.prefix = prefix.to_owned();
    rule.tags = tags;
    rule.date = Some(date.cast_signed());
    ("lifecycle", Some(document), Rc::new(move |it| it.expiry = vec![rule.clone()]))
}

/// Draws a CORS rule that allows `GET` from one origin.
fn cors(rng: &mut Rng) -> Setting {
    let origin = format!("https://{}.example.org", rng.below(100));
    let document = format!(
        "<CORSConfiguration><CORSRule><AllowedOrigin>{origin}</AllowedOrigin>\
         <AllowedMethod>GET</AllowedMethod></CORSRule></CORSConfiguration>"
    );
    let mut rule = CorsRule::default();
    rule.origins = vec![origin];
    rule.methods = vec!["GET".to_owned()];
    ("cors", Some(document), Rc::new(move |it| it.cors = vec![rule.clone()]))
}

/// Returns the object ownership setting, which is how S3 enables or disables ACLs in a bucket.
fn ownership(allows_acls: bool) -> Setting {
    let owner = if allows_acls { "ObjectWriter" } else { "BucketOwnerEnforced" };
    let rule = format!("<Rule><ObjectOwnership>{owner}</ObjectOwnership></Rule>");
    let document = format!("<OwnershipControls>{rule}</OwnershipControls>");
    ("ownershipControls", Some(document), Rc::new(move |it| it.public_acls = allows_acls))
}

fn get_cors(bucket: &'static str) -> Operation {
    let mut get = Operation::within(bucket, Method::GET, bucket);
    get.request.parameter("cors", "");
    get.refuses_if((404, "NoSuchCORSConfiguration"), move |it| it.settings(bucket).cors.is_empty());
    get.answers(move |state| {
        let origins = state.settings(bucket).cors.into_iter().flat_map(|rule| rule.origins);
        Some(Expected::status(200).with_all("CORSRule/AllowedOrigin", origins))
    })
}
