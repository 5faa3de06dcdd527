package example;

import static org.springframework.security.config.Customizer.withDefaults;
import static org.springframework.web.util.HtmlUtils.htmlEscape;

import jakarta.servlet.Filter;
import jakarta.servlet.http.HttpServletRequest;
import jakarta.servlet.http.HttpServletResponse;
import java.time.Duration;
import java.util.List;
import java.util.Objects;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.boot.context.properties.EnableConfigurationProperties;
import org.springframework.boot.security.oauth2.client.autoconfigure.OAuth2ClientProperties;
import org.springframework.boot.security.oauth2.client.autoconfigure.OAuth2ClientPropertiesMapper;
import org.springframework.context.ApplicationEventPublisher;
import org.springframework.context.annotation.Bean;
import org.springframework.security.config.annotation.web.builders.HttpSecurity;
import org.springframework.security.core.annotation.AuthenticationPrincipal;
import org.springframework.security.core.authority.SimpleGrantedAuthority;
import org.springframework.security.core.authority.mapping.GrantedAuthoritiesMapper;
import org.springframework.security.core.context.SecurityContextHolder;
import org.springframework.security.oauth2.client.OAuth2AuthorizeRequest;
import org.springframework.security.oauth2.client.OAuth2AuthorizedClientManager;
import org.springframework.security.oauth2.client.RefreshTokenOAuth2AuthorizedClientProvider;
import org.springframework.security.oauth2.client.authentication.OAuth2AuthenticationToken;
import org.springframework.security.oauth2.client.oidc.web.logout.OidcClientInitiatedLogoutSuccessHandler;
import org.springframework.security.oauth2.client.registration.ClientRegistrationRepository;
import org.springframework.security.oauth2.client.registration.InMemoryClientRegistrationRepository;
import org.springframework.security.oauth2.client.registration.SupplierClientRegistrationRepository;
import org.springframework.security.oauth2.client.web.HttpSessionOAuth2AuthorizedClientRepository;
import org.springframework.security.oauth2.client.web.OAuth2AuthorizedClientRepository;
import org.springframework.security.oauth2.core.OAuth2AuthorizationException;
import org.springframework.security.oauth2.core.oidc.user.OidcUser;
import org.springframework.security.oauth2.core.oidc.user.OidcUserAuthority;
import org.springframework.security.web.SecurityFilterChain;
import org.springframework.security.web.authentication.AnonymousAuthenticationFilter;
import org.springframework.security.web.authentication.logout.SecurityContextLogoutHandler;
import org.springframework.security.web.csrf.CsrfToken;
import org.springframework.web.bind.annotation.GetMapping;
import org.springframework.web.bind.annotation.RestController;

/** An application that logs people in through tidemark. application.yml has its settings. */
@SpringBootApplication
@EnableConfigurationProperties(OAuth2ClientProperties.class)
@RestController
public class Payments {
    public static void main(String[] args) {
        SpringApplication.run(Payments.class, args);
    }

    @Bean
    SecurityFilterChain security(
            HttpSecurity http, ClientRegistrationRepository clients, OAuth2AuthorizedClientManager tokens) {
        var atTidemark = new OidcClientInitiatedLogoutSuccessHandler(clients);
        atTidemark.setPostLogoutRedirectUri("{baseUrl}/logged-out");
        return http.authorizeHttpRequests(pages -> pages
                        .requestMatchers("/logged-out", "/login-failed", "/error").permitAll()
                        .requestMatchers("/approvals/**").hasRole("approver")
                        .anyRequest().authenticated())
                // Without a login page, Spring would read the registration at start.
                .oauth2Login(login -> login.loginPage("/oauth2/authorization/tidemark").failureUrl("/login-failed"))
                .logout(logout -> logout.logoutSuccessHandler(atTidemark))
                .oidcLogout(logout -> logout.backChannel(withDefaults()))
                .addFilterBefore(refreshOrLogOut(tokens), AnonymousAuthenticationFilter.class)
                .build();
    }

    /** Reads the discovery document at first use. By default, Spring exits if the portal is down at start. */
    @Bean
    ClientRegistrationRepository clients(OAuth2ClientProperties settings) {
        return new SupplierClientRegistrationRepository(() -> new InMemoryClientRegistrationRepository(
                new OAuth2ClientPropertiesMapper(settings).asClientRegistrations()));
    }

    /** Turns the `roles` claim into Spring's roles. */
    @Bean
    GrantedAuthoritiesMapper roles() {
        return authorities -> authorities.stream()
                .filter(OidcUserAuthority.class::isInstance)
                .map(user -> ((OidcUserAuthority) user).getIdToken().getClaimAsStringList("roles"))
                .filter(Objects::nonNull)
                .flatMap(List::stream)
                .map(role -> new SimpleGrantedAuthority("ROLE_" + role))
                .toList();
    }

    /** Keeps tokens in the session. By default, a person's browsers would share them. */
    @Bean
    OAuth2AuthorizedClientRepository tokenStore() {
        return new HttpSessionOAuth2AuthorizedClientRepository();
    }

    /** Tokens last five minutes, so this refreshes once a minute during use. */
    @Bean
    RefreshTokenOAuth2AuthorizedClientProvider refresher(ApplicationEventPublisher events) {
        var refresher = new RefreshTokenOAuth2AuthorizedClientProvider();
        refresher.setClockSkew(Duration.ofMinutes(4));
        refresher.setApplicationEventPublisher(events);
        return refresher;
    }

    /** Spring refreshes only when a token is requested, so this requests one for every page. */
    private static Filter refreshOrLogOut(OAuth2AuthorizedClientManager tokens) {
        return (request, response, chain) -> {
            if (SecurityContextHolder.getContext().getAuthentication() instanceof OAuth2AuthenticationToken login) {
                try {
                    tokens.authorize(OAuth2AuthorizeRequest.withClientRegistrationId("tidemark").principal(login).build());
                } catch (OAuth2AuthorizationException ended) {
                    new SecurityContextLogoutHandler()
                            .logout((HttpServletRequest) request, (HttpServletResponse) response, login);
                }
            }
            chain.doFilter(request, response);
        };
    }

    @GetMapping(path = {"/", "/approvals"}, produces = "text/html")
    String page(@AuthenticationPrincipal OidcUser person, CsrfToken csrf) {
        return """
                <!doctype html><html lang="en"><title>Payments</title>
                <p>Logged in as <span id="name">%s</span> (<span id="sub">%s</span>).
                <form method="post" action="/logout"><button name="%s" value="%s">Log out</button></form>
                """.formatted(htmlEscape(person.getFullName()), htmlEscape(person.getSubject()),
                        csrf.getParameterName(), csrf.getToken());
    }

    @GetMapping(path = "/logged-out", produces = "text/plain")
    String loggedOut() {
        return "You have logged out.";
    }

    @GetMapping(path = "/login-failed", produces = "text/plain")
    String loginFailed() {
        return "The login failed. Please start again.";
    }
}
