//! Keeps `jangada archive restore` from giving a new cluster access that was revoked after the
//! chosen restore point.
//!
//! For example, an access key leaks on Tuesday and is revoked. Restoring Monday's point would make
//! the key valid again. So the chosen point's settings are compared with those of later points.

use jangada_archive::internal::{Point, Points};
use jangada_client::internal::{LaterState, StoreSettings};

use super::super::backup::RestoreRules;
use super::print_error;

/// Removes from `settings`, which belong to the restore point `chosen`, the access that was revoked
/// afterwards.
///
/// The archive has one *series* of restore points for each cluster that has written to it. The last
/// point of a series has that cluster's latest known settings. So this function compares `settings`
/// with the last point of each series, unless that point is no later than `chosen`.
///
/// With `--replace`, revoked access keys and public access are restored anyway, as in a restore
/// into the original cluster. Revoked tokens are never restored.
pub(super) async fn keep_later_revocations(
    settings: &mut StoreSettings,
    points: &Points,
    chosen: &Point,
    rules: &RestoreRules,
) {
    for last in points.series.iter().filter_map(|series| series.last()) {
        // Within one series, every other point is earlier than the last. Across series, only the
        // timestamps give an order.
        //
        // `later_origin` decides what counts as a revocation. If a later point of the same cluster
        // lacks an access key, the key was revoked. Another cluster (a `Successor`) may simply
        // never have had the key, so there only explicit revocations count.
        let (later_origin, is_later) = if last.series() == chosen.series() {
            (LaterState::SameCluster, last.summary.id != chosen.summary.id)
        } else {
            (LaterState::Successor, last.summary.time_ms > chosen.summary.time_ms)
        };
        // A restore point of a custom state machine has no store settings to compare with.
        if !is_later || last.machine().is_some() {
            continue;
        }

        let id = &last.summary.id;
        let later_settings = match last.settings().await {
            Ok(later_settings) => later_settings,
            Err(error) => {
                print_error(&format!(
                    "jangada: warning: the revocations in {id} are unknown: {error}"
                ));
                continue;
            }
        };

        // Each call removes one kind of access from `settings`, and describes what it has removed.
        // Tokens and keys matter only with `--credentials`, since they are not restored otherwise.
        let mut revoked = Vec::new();
        if rules.credentials {
            revoked.extend(settings.revoke_tokens_as_in(&later_settings));
        }
        if rules.credentials && !rules.replace {
            revoked.extend(settings.revoke_keys_as_in(&later_settings, later_origin));
        }
        if !rules.replace {
            revoked.extend(settings.limit_public_access_as_in(&later_settings, later_origin));
        }
        for access in revoked {
            print_error(&format!(
                "jangada: {access} is not restored, because the later point {id} has revoked it"
            ));
        }
    }

    if rules.credentials {
        print_error(
            &"jangada: the archive lacks the tokens of the old token file. If clients still use any, \
              add their lines to the new token file",
        );
    }
}
