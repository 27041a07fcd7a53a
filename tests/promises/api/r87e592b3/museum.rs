//! `jangada_museum` of commit 87e592b3. Never edit this file to make it compile.

use super::prelude::*;

names! {
    jangada_museum: { Bug }
}

variants! {
    Bug {
        ExpiresByOwnClock, DatesByOwnClock, ExpiryNotTestedAgain, QuotaIgnoresParts,
        AclIgnoresBucket, FoundingsMerge, TokensIgnoreFounding, SalvageHidesUpload,
        RestoreRefusesOddType, RestoreNeedsAttributes, HttpRefusesOwnRetry, LargeAppendNeedsFile,
        AppendHidesMissingHash, EmptyFileHasNoSuffix, StatIgnoresConditions, RangeReplacesFile,
        NoBodyEmptiesFile, WatchHidesItsStart, WatchWaitsBeyondLog, StaleWatchStaysOpen,
        HeadOfWatchStays, BrokenAnswerIsFailure, RefusalSettlesDoubt, DroppedChangeNotInDoubt,
        DownloadNeedsSameFile, DeletesByS3Etag, S3RefusesOwnRetry, CopyKeyHasVersion,
        PartsHaveNoKey, DeleteMatchesMissing, PlusInSourceStays, BucketEndsWithObject,
        PackNamesRepeat, ReusesDyingPack, TrustsStaleListing, PointBeforePacks,
        RetentionOvertakesRestore, RestoredClusterKeepsSeries, FalseNotFoundEmptiesSeries,
        CopyHidesPoint,
    }
}

functions! { Bug:
    const fn needs_whole_server(it: Bug) -> bool;
}
