# Serve the Dockerfile's marker, the version and the number of rows in a table. POST adds a row.
# This is Perl because every Debian and Ubuntu image has it.
use strict;
use IO::Socket::INET;

chomp(my $marker = `cat /marker`);
my $version = `cat /app/version`;
die "This release fails on purpose.\n" if $version eq 'bad';

sub query {
    open(my $psql, '-|', 'psql', '-XqAtc', shift, $ENV{DATABASE_URL}) or die $!;
    chomp(my $result = <$psql>);
    close($psql) or die "The query failed.\n";
    return $result;
}

sub respond {
    my $client = shift;
    my $request = <$client> or return;
    while (<$client>) { last if /^\r?$/ }
    query('INSERT INTO visits DEFAULT VALUES') if $request =~ /^POST /;
    my $rows = query('SELECT count(*) FROM visits');
    my $body = qq({"marker": "$marker", "version": "$version", "rows": $rows});
    print $client "HTTP/1.0 200 OK\r\nContent-Length: " . length($body) . "\r\n\r\n$body";
}

$SIG{TERM} = sub { exit };
query('SELECT pg_advisory_xact_lock(1); CREATE TABLE IF NOT EXISTS visits (id serial)');
my $server = IO::Socket::INET->new(LocalPort => 8080, Listen => 128, ReuseAddr => 1) or die $!;
$SIG{CHLD} = 'IGNORE';
while (1) {
    my $client = $server->accept or next;
    next if fork // 1;
    $SIG{CHLD} = 'DEFAULT';
    alarm 60;
    respond($client);
    exit;
}
