//! Keeps static programs from loading the name service modules of the machine.

/// Makes the C library ignore `/etc/nsswitch.conf`: host names are resolved with `/etc/hosts` and DNS, and users, groups
/// and everything else with the files in `/etc`. Call it first in `main`. It does nothing in a dynamically linked program.
pub fn disable_modules() {
    #[cfg(all(target_os = "linux", target_env = "gnu", target_feature = "crt-static"))]
    {
        use std::ffi::{c_char, c_int};

        unsafe extern "C" {
            /// Declared in `<nss.h>`.
            fn __nss_configure_lookup(database: *const c_char, sources: *const c_char) -> c_int;
        }

        let from_files = [
            c"aliases",
            c"ethers",
            c"group",
            c"gshadow",
            c"initgroups",
            c"netgroup",
            c"networks",
            c"passwd",
            c"protocols",
            c"publickey",
            c"rpc",
            c"services",
            c"shadow",
        ];
        let databases = from_files.map(|database| (database, c"files"));
        for (database, sources) in databases.into_iter().chain([(c"hosts", c"files dns")]) {
            // SAFETY: both strings are static and end with a null byte. The call fails only for an unknown database, which
            // no lookup can use either, or without memory.
            unsafe { __nss_configure_lookup(database.as_ptr(), sources.as_ptr()) };
        }
    }
}
