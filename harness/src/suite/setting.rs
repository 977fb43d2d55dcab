//! The settings that Tribunal chooses if a suite leaves them open, and where their values come from.

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Setting {
    Clients,
    Rate,
    Timeout,
    Ready,
    Recovery,
    Fabric,
    Seed,
    Time,
    Quiet,
    Hold,
    Overlap,
}

impl Setting {
    /// Those that follow from a baseline.
    pub(crate) const MEASURABLE: [Self; 6] = [
        Self::Clients,
        Self::Rate,
        Self::Timeout,
        Self::Ready,
        Self::Recovery,
        Self::Fabric,
    ];
    /// Those of `nemesis` that set the pace of faults.
    pub(crate) const PACE: [Self; 3] = [Self::Quiet, Self::Hold, Self::Overlap];

    /// Its key in a suite.
    pub(crate) fn key(self) -> String {
        format!("{self:?}").to_lowercase()
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum SettingSource {
    /// By the suite, a profile or the command line.
    Stated,
    /// Derived from the baseline, or confirmed by it.
    Measured,
    /// By a search.
    Drawn,
    Default,
}
