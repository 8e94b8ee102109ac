# Lets regent-purge invalidate pages by the tags in their Surrogate-Key header. See docs/cache.md.
# Include it before your own subroutines. xkey is in the package varnish-modules.
vcl 4.1;

import std;
import xkey;

sub vcl_recv {
    if (req.method == "PURGE") {
        if (std.getenv("REGENT_PURGE_TOKEN_FILE")) {
            set req.http.Regent-File = std.getenv("REGENT_PURGE_TOKEN_FILE");
        } else {
            set req.http.Regent-File = "/etc/varnish/purge.secret";
        }
        # The token is kept out of headers, which Varnish logs. A missing or empty file admits nobody.
        if (req.http.Authorization !~ "^Bearer \S{20,}$" ||
            req.http.Authorization != "Bearer " + regsuball(std.fileread(req.http.Regent-File), "[^!-~]", "")) {
            return (synth(403));
        }
        set req.http.Regent-Purged = xkey.purge(req.http.Surrogate-Key);
        return (synth(200));
    }
}

sub vcl_synth {
    if (req.method == "PURGE" && resp.status == 200) {
        set resp.http.Regent-Purged = req.http.Regent-Purged;
        return (deliver);
    }
}

sub vcl_backend_response {
    if (beresp.http.Surrogate-Key) {
        std.collect(beresp.http.Surrogate-Key, " ");
        # A page with products:7 also gets products:*, which stands for all rows.
        set beresp.http.xkey = regsuball(beresp.http.Surrogate-Key, "([^\s,:]+):[^\s,]*", "\0 \1:*");
    }
}

sub vcl_deliver {
    unset resp.http.xkey;
    # Only a cache in front of this one needs the tags.
    if (!req.http.X-Varnish && !req.http.Fastly-FF && !req.http.Surrogate-Capability) {
        unset resp.http.Surrogate-Key;
    }
    if (obj.hits > 0) {
        set resp.http.X-Cache = "hit";
    } else {
        set resp.http.X-Cache = "miss";
    }
}
