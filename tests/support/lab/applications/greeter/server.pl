# Perl is on the smallest Debian, so this needs no runtime and is built in a second.
use strict; use IO::Select; use IO::Socket::INET;
my $word = "one";
my $stop = 0;
$SIG{TERM} = sub { $stop = 1 };
$SIG{PIPE} = "IGNORE";
$| = 1;
die "MOOD is $ENV{MOOD}\n" if $ENV{MOOD} eq "bad mood";
my $server = IO::Socket::INET->new(LocalAddr => $ARGV[0], LocalPort => $ARGV[1], Listen => 128, ReuseAddr => 1) or die $!;
print "greeter $word listens\n";
until ($stop) {
    IO::Select->new($server)->can_read(0.05) or next;
    my $client = $server->accept or next;
    while (my $line = <$client>) { last if $line eq "\r\n" }
    print $client "HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n$word $ENV{MOOD}";
    close $client;
}
