# Prints a location file whose records are shaped like those of a city database. 198.51.100.0/24 is in Paris, and the
# first 4,096 networks of 10.0.0.0/8 are scattered over the world. The next is split between Portland and Paris.
use strict;
use warnings;
use MaxMind::DB::Writer::Tree;

my %types = ((map { $_ => 'map' } qw(city continent country location names)), latitude => 'double', longitude => 'double');
my $tree = MaxMind::DB::Writer::Tree->new(
    ip_version => 6, record_size => 28, database_type => 'Test-City', languages => ['en'],
    description => { en => 'Synthetic' }, remove_reserved_networks => 0,
    map_key_type_callback => sub { $types{ $_[0] } // 'utf8_string' },
);

sub insert {
    my ($network, $latitude, $longitude) = @_;
    $tree->insert_network($network, {
        city => { names => { en => $network } }, continent => { code => 'EU' }, country => { iso_code => 'FR' },
        location => { latitude => $latitude, longitude => $longitude, time_zone => 'UTC' },
    });
}

insert('198.51.100.0/24', 48.9, 2.4);
insert('10.16.0.0/25', 45.5, -122.7);
insert('10.16.0.128/25', 48.9, 2.4);
insert(sprintf('10.%d.%d.0/24', $_ >> 8, $_ & 255), $_ * 7 % 120 - 50, $_ * 13 % 360 - 180) for 0 .. 4095;
$tree->write_tree(\*STDOUT);
